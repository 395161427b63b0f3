package jobs

import (
	"slices"
	"time"
)

// KindSnooze records that a job's worker asked to snooze the job's whole kind.
type KindSnooze struct {
	Worker string `json:"worker,omitempty"`
	// Stops means that the node granted the request: while the job is snoozed, no job of its kind and owner is leased.
	// Otherwise only the job itself waits.
	Stops bool `json:"stops,omitempty"`
}

// StopsKind reports whether the job keeps the other jobs of its kind and owner from starting.
func (t *Task) StopsKind() bool {
	return t.Phase == Paused && t.KindSnooze != nil && t.KindSnooze.Stops
}

// YieldsPlace reports whether a snoozed job will return to the back of its priority. Otherwise the jobs that a service
// always refuses would gather at the front, and be the only ones tried between two stops.
func (t *Task) YieldsPlace() bool {
	return t.Phase == Paused && t.KindSnooze != nil && t.RunAttempt() > 1
}

// MinAskers is how many different jobs must ask to snooze their kind before it stops.
const MinAskers = 10

// Askers lists the latest jobs of a kind and owner that asked to snooze the kind since one last completed, oldest first.
type Askers []ID

// Add returns the list after a job has asked, and reports whether the kind must stop. A job that is among the latest askers
// does not stop it. So a few jobs that are always refused cannot keep it stopped after an outage, even if they are urgent.
func (a Askers) Add(id ID) (_ Askers, stops bool) {
	others := slices.DeleteFunc(slices.Clone(a), func(other ID) bool { return other == id })
	if len(others) < MinAskers-1 {
		return append(others, id), false
	}
	return append(others[1:], id), true
}

// Stop describes a snoozed job that stops its kind.
type Stop struct {
	Job    ID
	Worker string
	Until  time.Time
}

// Blockage describes the due jobs of a kind that wait for a limit per label, or for the end of a Stop.
type Blockage struct {
	Blocked int64 // the jobs that cannot start now
	// NoDemand counts the jobs that need no worker yet: the blocked ones, and all but one of a backlog whose stop has just ended.
	NoDemand int64
	Stop     *Stop // the one that ends last, or nil

	MinSeconds float64 // a lower bound on the time until the due jobs have finished
}

// Stopped returns the blocked jobs if there is a Stop, and otherwise 0. Those lack no worker, since workers may
// leave a stopped kind. A full label is no such excuse.
func (b *Blockage) Stopped() int64 {
	if b.Stop == nil {
		return 0
	}
	return b.Blocked
}

// StopsAll reports whether a Stop leaves none of a kind's due jobs to start.
func (b *Blockage) StopsAll(due int64) bool { return b.Stop != nil && b.Blocked >= due }
