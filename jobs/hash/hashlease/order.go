package hashlease

import (
	"math"
	"time"

	"workmanager/jobs"
)

// The order in which waiting jobs are granted.
//
// The most urgent priority goes first. Within one priority:
//
//   - Shortest job first, with aging. Each job has a virtual deadline:
//     its enqueue time plus an allowance. The allowance is the job's remaining
//     duration on one lane, multiplied by the constant allowanceFactor and capped at
//     maxAllowance. The earliest deadline goes first. So of jobs enqueued together the
//     shortest go first, and no job starves: it never waits for a job that was
//     enqueued more than its allowance later.
//   - A chain on the critical path skips the queue, but never two in a row. Such a
//     chain takes as long on one lane as all remaining work takes on all lanes
//     together. If it started later, it would still run after all other jobs ended.
//
// Lower priorities get a share of the work, so that a stream of urgent jobs cannot starve other jobs:
// of every LowPriorityRatio+1 iterations granted while a lower priority waits, one may go to the lower-priority
// job with the earliest deadline. That job is granted when the accumulated share covers its iterations. So
// a job waits at most until the higher priorities were granted LowPriorityRatio times the iterations of the job
// and of the lower-priority jobs ahead.
//
// All of that costs O(log n) for n waiting jobs. Nothing depends on a measured
// rate, so the virtual deadline of a job does not change while it waits.
//
// Measured by TestOrder_simulated, against first come, first served, on 16
// lanes (mean time from enqueue to completion, and time until all is done):
//
//	1,000 short, 4 long ones last      63.7 s → 37.2 s    247 s → 167 s
//	4 long ones first, 1,000 short     83.4 s → 45.8 s    161 s → 164 s
//	1,000 short, 24 long ones last     67.9 s → 36.8 s    247 s → 247 s
//	500 of a heavy tail at once        34.3 s → 20.3 s    253 s → 201 s
//	1,500 of a heavy tail, 90 % busy    3.3 s →  2.6 s    244 s → 243 s
//
// In the last two lines, job durations have a heavy tail: most jobs are short, and a few are very long. In the last
// line, the jobs arrive over time and keep 90 % of the lanes busy.
//
// The table sees only loaded jobs: the jobs on disk enter the table in enqueue order.
const (
	// laneRate is the assumed rate of one lane, in iterations per second.
	laneRate = 500_000
	// allowanceFactor is how long a job lets shorter jobs overtake it, as a multiple of its own duration.
	allowanceFactor       = 10
	allowancePerIteration = allowanceFactor * 1_000_000 / laneRate // microseconds of allowance
	// maxAllowance bounds the allowance of chains that take days.
	maxAllowance = 24 * time.Hour

	// minLongIterations is the fewest remaining iterations with which a job can be on the critical path: two seconds on a
	// lane. Smaller jobs are not added to the heap byLength.
	minLongIterations = 2 * laneRate
	// LowPriorityRatio is how many iterations higher priorities are granted per iteration of waiting lower
	// priorities.
	LowPriorityRatio = 16
)

// jobQueue holds the waiting jobs of one priority.
type jobQueue struct {
	byDeadline   []heapItem // a heap: the earliest virtual deadline first
	byLength     []*entry   // a heap of the long jobs: the most remaining iterations first
	work         jobs.Work  // remaining iterations of all jobs in this queue
	grantedEarly bool       // the last job was granted ahead of a job with an earlier deadline
}

// heapItem is a heap element: an entry and a copy of its virtual deadline, which is the sort key.
type heapItem struct {
	virtualDeadline int64 // microseconds
	e               *entry
}

// grantOrder holds the waiting jobs of a table.
type grantOrder struct {
	queues            [jobs.MaxPriority + 1]jobQueue
	n                 int
	lanes             float64    // number of lanes that compute this table's jobs
	backlog           jobs.Work  // remaining iterations of the jobs that are on disk or at the peer
	lowPriorityCredit float64    // the accumulated share of the lower priorities, in iterations
	peer              peerQueues // set during GrantOrWant
}

func (e *entry) remaining() uint64 { return e.iterations - e.start.Done }

func (e *entry) virtualDeadline() int64 {
	allowance := maxAllowance.Microseconds()
	if n := e.remaining(); n < uint64(allowance)/allowancePerIteration {
		allowance = int64(n) * allowancePerIteration
	}
	return e.createdAt + allowance
}

func (o *grantOrder) queue(e *entry) *jobQueue { return &o.queues[min(e.priority, jobs.MaxPriority)] }

// priority returns the priority of a queue that is not empty.
func (l *jobQueue) priority() int { return int(min(l.byDeadline[0].e.priority, jobs.MaxPriority)) }

// push adds a waiting job.
func (o *grantOrder) push(e *entry) {
	l := o.queue(e)
	o.n++
	l.work = l.work.Add(e.remaining())
	l.byDeadline = append(l.byDeadline, heapItem{})
	l.siftUp(len(l.byDeadline)-1, heapItem{e.virtualDeadline(), e})
	e.lengthIndex = -1
	if e.remaining() >= minLongIterations {
		l.byLength = append(l.byLength, nil)
		l.siftUpLong(len(l.byLength)-1, e)
	}
}

// remove removes a waiting job.
func (o *grantOrder) remove(e *entry) {
	l := o.queue(e)
	o.n--
	l.work = l.work.Sub(e.remaining())
	last := len(l.byDeadline) - 1
	moved := l.byDeadline[last]
	l.byDeadline[last] = heapItem{}
	l.byDeadline = l.byDeadline[:last]
	if at := int(e.deadlineIndex); at < last {
		l.siftDown(at, moved)
		if int(moved.e.deadlineIndex) == at {
			l.siftUp(at, moved)
		}
	}
	if e.lengthIndex < 0 {
		return
	}
	last = len(l.byLength) - 1
	movedLong := l.byLength[last]
	l.byLength[last] = nil
	l.byLength = l.byLength[:last]
	if at := int(e.lengthIndex); at < last {
		l.siftDownLong(at, movedLong)
		if int(movedLong.lengthIndex) == at {
			l.siftUpLong(at, movedLong)
		}
	}
}

// first returns the next job to grant, nil if none waits or the peer has more urgent ones. busy is the remaining
// iterations of the leased jobs.
func (o *grantOrder) first(busy jobs.Work) *entry {
	top, low := o.top()
	if top == nil || o.peer.outranks(top) {
		return nil
	}
	if low != nil && o.lowPriorityCredit >= float64(low.remaining()) && !o.peer.hasLower(top, low.head()) {
		return low
	}
	if len(top.byLength) > 0 && o.isCritical(top, top.byLength[0].remaining(), busy) {
		return top.byLength[0]
	}
	return top.byDeadline[0].e
}

// isCritical reports whether a chain with n iterations left may skip the queue top now.
func (o *grantOrder) isCritical(top *jobQueue, n uint64, busy jobs.Work) bool {
	return !top.grantedEarly && float64(n)*o.lanes >= top.work.Plus(busy).Plus(o.backlog).Float()
}

// top returns the queue of the highest priority that has waiting jobs, and the job with the earliest deadline
// among the lower priorities. Either is nil if there is none.
func (o *grantOrder) top() (top *jobQueue, low *entry) {
	best := int64(math.MaxInt64)
	for p := len(o.queues) - 1; p >= 0; p-- {
		l := &o.queues[p]
		switch {
		case len(l.byDeadline) == 0:
		case top == nil:
			top = l
		case l.byDeadline[0].virtualDeadline < best:
			best, low = l.byDeadline[0].virtualDeadline, l.byDeadline[0].e
		}
	}
	return top, low
}

// grant removes the job returned by the method first, and updates the share owed to lower priorities.
func (o *grantOrder) grant(e *entry) {
	top, low := o.top()
	l := o.queue(e)
	switch {
	case l != top:
		o.lowPriorityCredit -= float64(e.remaining())
	case low == nil && !o.peer.hasLower(top, Head{}):
		o.lowPriorityCredit = 0
	default:
		o.lowPriorityCredit += float64(e.remaining()) / LowPriorityRatio
	}
	l.grantedEarly = e != l.byDeadline[0].e
	o.remove(e)
}

// The two heaps are written out here, without container/heap, because they dominate the cost of a grant.

func before(a, b heapItem) bool {
	return a.virtualDeadline < b.virtualDeadline || a.virtualDeadline == b.virtualDeadline && a.e.createdAt < b.e.createdAt
}

// arity is the number of children of a heap node, chosen so that they fill one cache line.
const arity = 4

func (l *jobQueue) siftUp(i int, s heapItem) {
	for i > 0 {
		parent := (i - 1) / arity
		if !before(s, l.byDeadline[parent]) {
			break
		}
		l.byDeadline[i] = l.byDeadline[parent]
		l.byDeadline[i].e.deadlineIndex = int32(i)
		i = parent
	}
	l.byDeadline[i], s.e.deadlineIndex = s, int32(i)
}

func (l *jobQueue) siftDown(i int, s heapItem) {
	for {
		child := arity*i + 1
		if child >= len(l.byDeadline) {
			break
		}
		for c := child + 1; c < min(arity*i+1+arity, len(l.byDeadline)); c++ {
			if before(l.byDeadline[c], l.byDeadline[child]) {
				child = c
			}
		}
		if !before(l.byDeadline[child], s) {
			break
		}
		l.byDeadline[i] = l.byDeadline[child]
		l.byDeadline[i].e.deadlineIndex = int32(i)
		i = child
	}
	l.byDeadline[i], s.e.deadlineIndex = s, int32(i)
}

// isLonger orders jobs by remaining iterations, most first, and then by age, oldest first.
func isLonger(a, b *entry) bool {
	return a.remaining() > b.remaining() || a.remaining() == b.remaining() && a.createdAt < b.createdAt
}

func (l *jobQueue) siftUpLong(i int, e *entry) {
	for i > 0 {
		parent := (i - 1) / 2
		if !isLonger(e, l.byLength[parent]) {
			break
		}
		l.byLength[i] = l.byLength[parent]
		l.byLength[i].lengthIndex = int32(i)
		i = parent
	}
	l.byLength[i], e.lengthIndex = e, int32(i)
}

func (l *jobQueue) siftDownLong(i int, e *entry) {
	for {
		child := 2*i + 1
		if child >= len(l.byLength) {
			break
		}
		if child+1 < len(l.byLength) && isLonger(l.byLength[child+1], l.byLength[child]) {
			child++
		}
		if !isLonger(l.byLength[child], e) {
			break
		}
		l.byLength[i] = l.byLength[child]
		l.byLength[i].lengthIndex = int32(i)
		i = child
	}
	l.byLength[i], e.lengthIndex = e, int32(i)
}
