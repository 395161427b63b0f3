package sync

import (
	"cmp"
	"time"
)

// The history yields to new jobs if a node wants a higher floor than the retention gives. Each node reports
// the floor that it wants, and its minimum retention. The later floor and the longer minimum count. The floor still rises
// only in the rounds of floor.go.

// WantFloor asks for the jobs that ended before t to be deleted early. The zero time withdraws the request.
func (co *core) WantFloor(t time.Time) {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.wantedFloor = t
}

// TargetFloor returns the time to which the floor should rise now.
func (co *core) TargetFloor() time.Time {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.targetFloor(now, co.retention)
}

// targetFloor is TargetFloor for the given retention; mu is held.
func (co *core) targetFloor(now time.Time, retention time.Duration) time.Time {
	minimum := co.commonMinimum()
	if minimum == 0 {
		return now.Add(-retention)
	}
	// The age of the zero time is the longest duration.
	wantedAge := min(now.Sub(co.wantedFloor), now.Sub(co.peer.load.WantedFloor))
	return now.Add(-max(min(retention, wantedAge), minimum))
}

// commonMinimum returns the longer of the nodes' minimum retentions, or 0 if either has none; mu is held.
func (co *core) commonMinimum() time.Duration {
	if !co.pair.Paired() {
		return co.minRetention
	}
	if co.minRetention == 0 || co.peer.load.MinRetention == 0 {
		return 0
	}
	return max(co.minRetention, co.peer.load.MinRetention)
}

// MinRetention returns the longer of the nodes' minimum retentions, and why the history cannot yield now, or "".
func (co *core) MinRetention() (d time.Duration, obstacle string) {
	r := co.store.Reading()
	peer := "the peer"
	if r.Peer != "" {
		peer = "node " + r.Peer
	}
	co.mu.Lock()
	defer co.mu.Unlock()
	switch {
	case co.minRetention == 0:
		obstacle = "--min-retention is not set"
	case !co.pair.Paired():
	case co.state.session == SessionDown:
		obstacle = peer + " is down"
	case co.peer.load.MinRetention == 0:
		obstacle = peer + " has no --min-retention"
	case !co.mayAgreeOnFloor(r):
		obstacle = peer + " is not in sync"
	}
	return cmp.Or(co.commonMinimum(), co.minRetention), obstacle
}
