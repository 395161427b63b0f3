package space

import (
	"context"
	"math"
)

// Purpose is why a job or a blob is stored. A later purpose may use at least as much as an earlier one.
type Purpose int

// The purposes.
const (
	NewJob   Purpose = iota // an input or an attached file
	FollowUp                // a job that a running job submits, and cannot end without; any caller may claim that
	Output                  // an output, or another blob that may use a whole limit
	Replica                 // what the peer has accepted
)

type purposeKey struct{}

// WithPurpose returns a context whose uploads and submits have the purpose p.
func WithPurpose(ctx context.Context, p Purpose) context.Context {
	return context.WithValue(ctx, purposeKey{}, p)
}

// PurposeOf returns the purpose in ctx, or NewJob if it has none.
func PurposeOf(ctx context.Context) Purpose {
	p, _ := ctx.Value(purposeKey{}).(Purpose)
	return p
}

// JobLimit returns how many open jobs p may fill a limit with. A count is not a physical limit, so follow-ups exceed it.
func (p Purpose) JobLimit(limit int64) int64 {
	if p != FollowUp {
		return limit
	}
	return max(limit+limit/16+1, limit) // the sum may overflow
}

// margin returns the part of a limit on bytes that p leaves free.
func (p Purpose) margin(limit int64) int64 {
	const parts = 32
	freeParts := [...]int64{NewJob: 2, FollowUp: 1, Replica: 0}
	return limit / parts * freeParts[p]
}

// effective returns the purpose whose limit applies to a request that has own of the used bytes. If it has them all, no
// margin applies, because a large input could otherwise never be stored.
func (p Purpose) effective(used, own int64) Purpose {
	if used == own {
		return max(p, Output)
	}
	return p
}

// Never is a step that a resource lacks.
const Never = math.MaxInt64

// Ladder has the usage of a resource, and the usage beyond which each step is taken. Steps may coincide.
type Ladder struct {
	Used        int64
	DeleteEarly int64 // with --min-retention
	Warn        int64
	Stop        [Replica + 1]int64 // for each Purpose
}

func unlimited(used int64) Ladder {
	return Ladder{Used: used, DeleteEarly: Never, Warn: Never, Stop: [...]int64{Never, Never, Never, Never}}
}

// Warns reports whether the status warns of the resource.
func (l Ladder) Warns() bool { return l.Used > l.Warn }

// Refuses reports whether the resource is full for p.
func (l Ladder) Refuses(p Purpose) bool { return l.Used > l.Stop[p] }

// Left returns how much p may add, of which own is already in Used.
func (l Ladder) Left(p Purpose, own int64) int64 {
	return max(l.Stop[p.effective(l.Used, own)]-l.Used, 0)
}

// warnDivisor gives the part of a limit that is left when the status warns.
const warnDivisor = 10

// WarnBefore returns the usage beyond which the status warns of a stop.
func WarnBefore(stop int64) int64 { return max(stop-stop/warnDivisor-1, 0) }

func fraction(limit int64, f float64) int64 { return int64(float64(limit) * f) }
