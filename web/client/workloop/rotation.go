// Package workloop has the policies that the Go client's Serve shares with "workmanager worker": which kinds
// to request, when to repeat a report, and when to warn about an outage.
package workloop

import (
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

const (
	// nodeWait is how long a worker waits for a job at one node before it tries the other.
	nodeWait = 5 * time.Second
	// targetWait is how long a worker with several targets waits for a job of each target.
	targetWait = time.Second
	// fallbackTime is how long a worker requests one kind at a time after a node has refused a list of kinds.
	fallbackTime = time.Minute
)

// Target selects the jobs of one lease request: a kind, or a comma-separated list of kinds.
type Target string

func (t Target) isList() bool { return strings.Contains(string(t), ",") }

// Match returns which of t's kinds a leased job of jobKind belongs to. If t is a single kind, any job matches it.
func (t Target) Match(jobKind string) (kind string, ok bool) {
	if !t.isList() {
		return string(t), true
	}
	return jobKind, slices.Contains(strings.Split(string(t), ","), jobKind)
}

// Rotation chooses the target of each request. Normally there is one target, which lists all kinds. If there are several
// targets, they are used round-robin, so that no backlog starves the others. A Rotation is safe for concurrent use.
type Rotation struct {
	// lists are the usual targets. singles has a target for each kind, for nodes that refuse a list of kinds.
	lists, singles []Target

	mu            sync.Mutex      // guards the rest
	fallbackUntil time.Time       // until then, singles is used instead of lists
	requests      int             // counts requests, to pick the next target
	isEmpty       map[Target]bool // the last request returned no job
}

// NewRotation returns a rotation over kinds that may share a request, and kinds that may not. There must be
// at least one kind.
func NewRotation(listed, separate []string) *Rotation {
	r := &Rotation{isEmpty: map[Target]bool{}}
	for _, kind := range slices.Concat(listed, separate) {
		r.singles = append(r.singles, Target(kind))
	}
	for kinds := range slices.Chunk(listed, api.MaxLeaseKinds) {
		r.lists = append(r.lists, Target(strings.Join(kinds, ",")))
	}
	r.lists = append(r.lists, r.singles[len(listed):]...)
	return r
}

// targets returns the targets that are in use now. r.mu is held.
func (r *Rotation) targets() []Target {
	if time.Now().Before(r.fallbackUntil) {
		return r.singles
	}
	return r.lists
}

// Len returns how many requests it currently takes to cover all kinds.
func (r *Rotation) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.targets())
}

// Next returns the target of the next request, and how long to wait for a job.
func (r *Rotation) Next() (Target, time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	targets := r.targets()
	next := targets[r.requests%len(targets)]
	if len(targets) == 1 {
		return next, nodeWait
	}
	r.requests++
	if slices.ContainsFunc(targets, func(t Target) bool { return !r.isEmpty[t] }) {
		return next, 0
	}
	return next, targetWait
}

// Record stores the outcome of a request, and normally returns err. A node refuses a list of kinds if the token may
// lease other clients' jobs (--serves) of some of the kinds but not of all. Record
// then returns nil, and the rotation requests one kind at a time for fallbackTime.
func (r *Rotation) Record(t Target, leased int, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isEmpty[t] = leased == 0
	if t.isList() && NodeCode(err) == jobs.CodeInvalid {
		r.fallbackUntil = time.Now().Add(fallbackTime)
		return nil
	}
	return err
}
