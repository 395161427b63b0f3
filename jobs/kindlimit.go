package jobs

import (
	"slices"
	"strings"
	"time"
)

// LimitKind marks the hidden jobs that store limits, so that limits are replicated like jobs. It is
// not a valid kind, so no client of any release can have submitted such a job.
const LimitKind = "#limit"

// Rate is a number of attempts that may start per period. The zero Rate means no limit.
type Rate struct {
	Count int
	Per   time.Duration
}

// KindLimit is an operator's limit on the jobs of a kind, over all workers and both nodes.
type KindLimit struct {
	ID          ID
	Kind        string
	Concurrency int // the maximum number of leased jobs; 0 means no limit
	Rate        Rate
	By          string
	At          time.Time
}

// KindLimits lists the limits in effect, at most one per kind.
type KindLimits []KindLimit

// Of returns the limit that applies to a kind, or nil. The limit of NAME covers all its versions
// together, except those with a limit of their own.
func (all KindLimits) Of(kind string) *KindLimit {
	name, _, _ := strings.Cut(kind, "@")
	for _, k := range []string{kind, name} {
		if i := slices.IndexFunc(all, func(l KindLimit) bool { return l.Kind == k }); i >= 0 {
			return &all[i]
		}
	}
	return nil
}
