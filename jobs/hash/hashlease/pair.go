package hashlease

import (
	"math"
	"time"

	"workmanager/jobs"
)

// The two tables of a pair grant in one order. Each knows the heads of the other's queues. GrantOrWant
// names the peer's jobs that come first, and the peer's TakeWanted selects them for a transfer.
// The order may be off by the jobs of one grant, or by the slack plus the difference between the nodes' clocks.

const (
	// slack is how much earlier the virtual deadline of the peer's job must be to justify a transfer.
	slack = time.Second
	// bulkSlack replaces slack if a grant takes at least BulkJobs jobs. Moving such a job costs about as much as
	// computing it.
	bulkSlack = 10 * time.Second
	// BulkJobs is the size from which a grant counts as large.
	BulkJobs = 64
)

// Head describes the waiting jobs of one priority. It is zero if there are none.
type Head struct {
	Deadline int64  // the first job's virtual deadline
	Left     uint64 // the first job's remaining iterations
	Longest  uint64 // the remaining iterations of the longest job, if it could be on the critical path
}

// Heads has the Head of each priority.
type Heads [jobs.MaxPriority + 1]Head

// top returns the highest priority with waiting jobs, or -1.
func (h *Heads) top() int {
	p := len(h) - 1
	for p >= 0 && h[p].Left == 0 {
		p--
	}
	return p
}

// Merge returns the earlier head of each priority.
func (h Heads) Merge(other Heads) Heads {
	for p := range h {
		if other[p].limit() < h[p].limit() {
			h[p].Deadline, h[p].Left = other[p].Deadline, other[p].Left
		}
	}
	return h
}

// below returns the head with the earliest deadline among the priorities below top, and its priority.
func (h *Heads) below(top int) (first Head, priority int) {
	for p := top - 1; p >= 0; p-- {
		if h[p].Left > 0 && h[p].Deadline < first.limit() {
			first, priority = h[p], p
		}
	}
	return first, priority
}

// limit returns the deadline before which a job precedes h.
func (h Head) limit() int64 {
	if h.Left == 0 {
		return math.MaxInt64
	}
	return h.Deadline
}

// precedes reports whether h is far enough ahead of ours to be moved for a worker with capacity c.
func (h Head) precedes(ours Head, c jobs.Capacity) bool {
	margin := slack
	if c.Jobs >= BulkJobs && c.Iterations/BulkJobs >= max(h.Left, ours.Left) {
		margin = bulkSlack
	}
	return h.Left > 0 && h.Deadline+margin.Microseconds() < ours.limit()
}

// Heads returns the heads of the table's queues.
func (t *Table) Heads() (h Heads) {
	for p := range h {
		l := &t.waiting.queues[p]
		if len(l.byDeadline) > 0 {
			h[p] = l.byDeadline[0].e.head()
		}
		if len(l.byLength) > 0 {
			h[p].Longest = l.byLength[0].remaining()
		}
	}
	return h
}

func (e *entry) head() Head { return Head{Deadline: e.virtualDeadline(), Left: e.remaining()} }

// Want selects waiting jobs of one priority.
type Want struct {
	Priority int `json:"priority"`
	// Longest selects only the longest job.
	Longest bool `json:"longest,omitempty"`
	// Otherwise, the first jobs whose deadline is earlier than Before are selected, within the limits of a
	// jobs.Capacity.
	Before     int64  `json:"before,omitempty"`
	Jobs       int    `json:"jobs,omitempty"`
	Iterations uint64 `json:"iterations,omitempty"`
}

// GrantOrWant is Grant for a table whose peer has the given heads. If some of the peer's jobs come first, it grants
// nothing, and returns which those are.
func (t *Table) GrantOrWant(now time.Time, worker string, c jobs.Capacity, ttl time.Duration, theirs *Heads) ([]jobs.Lease, []Want) {
	c.Jobs = min(c.Jobs, t.maxNewLeases(now, worker))
	if c.Jobs <= 0 || theirs.top() < 0 {
		return t.Grant(now, worker, c, ttl), nil
	}
	if wants := t.wants(now, worker, c, theirs); len(wants) > 0 {
		return nil, wants
	}
	t.waiting.peer = peerQueues{heads: theirs, capacity: c}
	defer func() { t.waiting.peer = peerQueues{} }()
	return t.Grant(now, worker, c, ttl), nil
}

// wants applies the three rules of grantOrder.first to the peer's jobs: the deadline, the critical path, and the
// share of the lower priorities.
func (t *Table) wants(now time.Time, worker string, c jobs.Capacity, theirs *Heads) (wants []Want) {
	o, ours := &t.waiting, t.headsFor(now, worker)
	top := max(ours.top(), theirs.top())
	if theirs[top].precedes(ours[top], c) {
		wants = append(wants, Want{Priority: top, Before: ours[top].limit(), Jobs: c.Jobs, Iterations: c.Iterations})
	} else if n := theirs[top].Longest; n > ours[top].Longest && o.isCritical(&o.queues[top], n, t.leasedWork) {
		wants = append(wants, Want{Priority: top, Longest: true})
	}
	ourLow, _ := ours.below(top)
	theirLow, priority := theirs.below(top)
	if theirLow.precedes(ourLow, c) && o.lowPriorityCredit >= float64(theirLow.Left) {
		share := uint64(min(o.lowPriorityCredit, math.MaxInt64))
		wants = append(wants, Want{Priority: priority, Before: ourLow.limit(), Jobs: c.Jobs, Iterations: share})
	}
	return wants
}

// headsFor is Heads without the first jobs that the worker must leave to others.
func (t *Table) headsFor(now time.Time, worker string) Heads {
	var avoided []*entry
	for p := range t.waiting.queues {
		l := &t.waiting.queues[p]
		for len(l.byDeadline) > 0 && len(avoided) < maxAvoided && t.shouldAvoid(now, l.byDeadline[0].e, worker) {
			avoided = append(avoided, l.byDeadline[0].e)
			t.waiting.remove(l.byDeadline[0].e)
		}
	}
	heads := t.Heads()
	for _, e := range avoided {
		t.waiting.push(e)
	}
	return heads
}

// peerQueues is what one grant knows of the peer's waiting jobs. The zero value stands for none.
type peerQueues struct {
	heads    *Heads
	capacity jobs.Capacity // of the grant
}

// outranks reports whether the peer has jobs of a higher priority than the queue top.
func (p *peerQueues) outranks(top *jobQueue) bool {
	return p.heads != nil && p.heads.top() > top.priority()
}

// hasLower reports whether the peer has a job of a lower priority than the queue top that precedes ours.
func (p *peerQueues) hasLower(top *jobQueue, ours Head) bool {
	if p.heads == nil {
		return false
	}
	theirs, _ := p.heads.below(top.priority())
	return theirs.precedes(ours, p.capacity)
}
