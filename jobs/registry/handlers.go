package registry

import (
	"fmt"
	"slices"
	"strings"

	"workmanager/jobs"
)

// A handler program is a registered program that stays running on the fleet's workers, outside the
// sandbox, and handles one client's jobs of the kinds in Program.Serves. Its own name is not a kind.
const (
	// MaxHandlerPrograms bounds the number of differently named handler programs, since every instance starts them all.
	MaxHandlerPrograms = 8
	// MaxServedKinds bounds Program.Serves: a worker asks for all of them in one request.
	MaxServedKinds = 64
	// MaxHandlerSlots bounds Program.Slots and Program.PerProcess.
	MaxHandlerSlots = 1024

	// handlerRowPrefix precedes a handler program's name in its stored row. No kind contains the prefix, so
	// the row's name never matches a job's kind.
	handlerRowPrefix = "#"
)

// HasHandlers reports whether p is a handler program.
func (p *Program) HasHandlers() bool { return len(p.Serves) > 0 }

// hasSameHandlers reports whether two registrations have the same settings for handlers.
func (p *Program) hasSameHandlers(o *Program) bool {
	if !slices.Equal(p.Serves, o.Serves) || p.As != o.As {
		return false
	}
	return p.Slots == o.Slots && p.PerProcess == o.PerProcess && p.MaxRSS == o.MaxRSS
}

// checkHandlers returns a *jobs.Error unless the settings for handlers are valid or absent.
func (p *Program) checkHandlers() error {
	if !p.HasHandlers() {
		if !p.hasSameHandlers(&Program{}) {
			return jobs.Invalid("body", "serves", "value_error.missing", "is empty, but as, slots, per_process and max_rss apply only to a program that serves kinds: name the kinds, or leave those out")
		}
		return nil
	}

	switch {
	case p.As == "":
		return jobs.Invalid("body", "as", "value_error.missing", "is empty; name the client whose jobs the handlers get, as in --as web")
	case p.Needs.Cores != 0 || p.Needs.Memory != 0:
		return jobs.Invalid("body", "serves", "value_error.const", "cannot be combined with cores or memory: size a handler program with --slots and --max-rss")
	case p.Needs.Arch != "":
		return jobs.Invalid("body", "serves", "value_error.const", "cannot be combined with arch, since every instance starts every handler program: choose the fleet's instance types instead")
	case p.Slots < 0 || p.Slots > MaxHandlerSlots:
		return jobs.Invalid("body", "slots", "value_error.number", "%d is not from 1 to %d", p.Slots, MaxHandlerSlots)
	case p.PerProcess < 0 || p.PerProcess > MaxHandlerSlots:
		return jobs.Invalid("body", "per_process", "value_error.number", "%d is not from 1 to %d", p.PerProcess, MaxHandlerSlots)
	case p.MaxRSS < 0:
		return jobs.Invalid("body", "max_rss", "value_error.number", "%d is negative", p.MaxRSS)
	case len(p.Serves) > MaxServedKinds:
		return jobs.Invalid("body", "serves", "value_error.list.max_items", "has %d kinds, at most %d are allowed", len(p.Serves), MaxServedKinds)
	}

	for i, kind := range p.Serves {
		if err := jobs.CheckKind("body", kind); err != nil {
			return err
		}
		if jobs.Reserved(kind) {
			return jobs.Invalid("body", "serves", "value_error.const", "the kind %s is reserved: choose another", kind)
		}
		if slices.Contains(p.Serves[:i], kind) {
			return jobs.Invalid("body", "serves", "value_error.list.unique_items", "names the kind %s twice", kind)
		}
	}

	return nil
}

// Handlers returns the newest version of each handler program, the oldest first.
func (all Programs) Handlers() Programs {
	var newest Programs
	for i := range all {
		if all[i].HasHandlers() && all.isNewest(i) {
			newest = append(newest, all[i])
		}
	}
	return newest
}

// Serving returns the handler program whose newest version serves a kind, or nil.
func (all Programs) Serving(kind string) *Program {
	if p := all.programForKind(kind); p != nil && p.HasHandlers() {
		return p
	}
	return nil
}

// programForKind returns the sandboxed or handler program that runs the jobs of a kind, or nil. While the nodes
// are disconnected, each can register a different program for the kind; the later registration wins.
func (all Programs) programForKind(kind string) *Program {
	name, version, versioned := strings.Cut(kind, "@")
	for i := len(all) - 1; i >= 0; i-- {
		p := &all[i]
		hasVersion := !versioned || p.Version == version
		if p.HasHandlers() {
			if slices.Contains(p.Serves, kind) && all.isNewest(i) {
				return p
			}
		} else if p.Name == name && hasVersion {
			return p
		}
	}
	return nil
}

// isNewest reports whether all[i] is the latest registration of its name.
func (all Programs) isNewest(i int) bool { return all.Named(all[i].Name) == &all[i] }

// FleetRuns is what the fleet's workers run besides hash jobs. It implements flag.Value.
type FleetRuns uint8

const (
	RunsPrograms FleetRuns = iota // sandboxed programs
	RunsHandlers                  // handler programs
	RunsBoth
)

var fleetRunsNames = []string{"programs", "handlers", "both"}

// Programs reports whether the fleet runs sandboxed programs.
func (r FleetRuns) Programs() bool { return r != RunsHandlers }

// Handlers reports whether the fleet runs handler programs.
func (r FleetRuns) Handlers() bool { return r != RunsPrograms }

// String returns programs, handlers or both.
func (r FleetRuns) String() string { return fleetRunsNames[r] }

// Set parses what String returns.
func (r *FleetRuns) Set(s string) error {
	i := slices.Index(fleetRunsNames, s)
	if i < 0 {
		return fmt.Errorf("%q is not programs, handlers or both", s)
	}
	*r = FleetRuns(i)
	return nil
}
