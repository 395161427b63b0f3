package jobs

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// PauseKind is the kind of the rows that are pauses. They are kept as registrations are: see
// ProgramKind.
const PauseKind = "@pause"

// Reserved reports whether rows of a kind are no jobs.
func Reserved(kind string) bool { return kind == ProgramKind || kind == PauseKind }

// Pause is an operator's order that no worker gets jobs. Those that run go on.
type Pause struct {
	ID     ID
	Kind   string // "" for all
	By     string
	Reason string
	At     time.Time
}

// Order returns the row of the pause.
func (p Pause) Order() Order {
	return Order{ID: p.ID, Name: p.By, Needs: Needs{Arch: NoArch}, Action: Action{Kind: PauseKind, Args: []Arg{Arg(p.Kind), Arg(p.Reason)}}}
}

// PauseOf reads the action of what Order returned.
func PauseOf(action []byte) (Pause, error) {
	a, err := DecodeAction(action)
	if err != nil || len(a.Args) != 2 {
		return Pause{}, fmt.Errorf("read a pause: it has no kind and reason (%v)", err)
	}
	return Pause{Kind: string(a.Args[0]), Reason: string(a.Args[1])}, nil
}

// Pauses are those in force, the oldest first.
type Pauses []Pause

// Of returns the pause that holds for a kind, nil if none does. That of NAME holds for every
// NAME@VERSION.
func (all Pauses) Of(kind string) *Pause {
	name, _, _ := strings.Cut(kind, "@")
	if i := slices.IndexFunc(all, func(p Pause) bool { return p.Kind == "" || p.Kind == kind || p.Kind == name }); i >= 0 {
		return &all[i]
	}
	return nil
}
