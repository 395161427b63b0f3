package programjobs

import (
	"container/list"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// Lease requests that ask for the same jobs wait in one queue. When a request arrives or a job becomes
// ready, a single request is woken to run a round: it searches once on behalf of the whole queue, and
// commits all leases together (see dispatcher_round.go). The other requests sleep until they have a result.

// jobFilter selects the jobs for a lease request. An empty kind matches the owner's jobs that have a run, or, for an enrolled
// worker, all jobs of registered programs. If a worker of the fleet requests jobs for a handler program, owner is the client
// that the program's handlers act as (registry.Program.As).
type jobFilter struct {
	kind  string // one kind, or several, sorted and separated by commas
	owner string
	role  role
}

func (in jobFilter) isEnrolled() bool { return in.role != roleUser }

func (in jobFilter) isForHandlers() bool { return in.role == roleFleet && in.owner != "" }

// isForRuns reports whether the workers take only jobs that have a run. They execute a job's kind as a program, whereas the
// kind of an application's job names a handler.
func (in jobFilter) isForRuns() bool { return in.kind == "" && !in.isEnrolled() }

func (in jobFilter) isList() bool { return strings.Contains(in.kind, ",") }

// split returns a filter for each kind of in.
func (in jobFilter) split() []jobFilter {
	var parts []jobFilter
	for kind := range strings.SplitSeq(in.kind, ",") {
		parts = append(parts, jobFilter{kind, in.owner, in.role})
	}
	return parts
}

// waiter is a lease request.
type waiter struct {
	query jobs.LeaseQuery
	done  chan struct{} // closed when leases and err are final

	// Set by the round that holds the waiter.
	turns   *store.Turns
	leases  []jobs.TaskLease
	err     error
	isRetry bool // the round did not reach the waiter, or chose a job that could not be leased

	// Guarded by waitQueue.mu.
	in          *list.List // the queue's arrived or idle list; nil while a round holds the waiter, and when done
	at          *list.Element
	isExpired   bool // the wait is over, but the request gets at least one search
	isCancelled bool
}

func (w *waiter) unlink() {
	w.in.Remove(w.at)
	w.in, w.at = nil, nil
}

// waitQueues holds a queue for each filter that has requests. It is safe for concurrent use.
type waitQueues struct {
	mu     sync.Mutex // guards the rest, and waitQueue.users
	of     map[jobFilter]*waitQueue
	byKind map[jobFilter]map[*waitQueue]bool // keyed by each result of jobFilter.split
}

// acquire returns the queue of a filter. The caller must call release.
func (qs *waitQueues) acquire(in jobFilter) *waitQueue {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.of[in]
	if q == nil {
		q = &waitQueue{jobFilter: in, turn: make(chan struct{}, 1)}
		qs.of[in] = q
		for _, part := range in.split() {
			if qs.byKind[part] == nil {
				qs.byKind[part] = map[*waitQueue]bool{}
			}
			qs.byKind[part][q] = true
		}
	}
	q.users++
	return q
}

func (qs *waitQueues) release(q *waitQueue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q.users--
	if q.users > 0 {
		return
	}
	delete(qs.of, q.jobFilter)
	for _, part := range q.split() {
		delete(qs.byKind[part], q)
		if len(qs.byKind[part]) == 0 {
			delete(qs.byKind, part)
		}
	}
}

// notify starts a round in each queue that may want a job of the kind and owner, or in all queues if kind
// is empty.
func (qs *waitQueues) notify(kind, owner string) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if kind == "" {
		for _, q := range qs.of {
			q.notify()
		}
		return
	}
	for _, in := range [...]jobFilter{{kind: kind, owner: owner}, {kind: kind}, {owner: owner}, {}} {
		for _, in.role = range [...]role{roleUser, roleEnrolled, roleFleet} {
			for q := range qs.byKind[in] {
				q.notify()
			}
		}
	}
}

// notifyVersions starts a round in each queue that may want any owner's job of any version of a kind.
func (qs *waitQueues) notifyVersions(kind string) {
	name, _, _ := strings.Cut(kind, "@")
	qs.mu.Lock()
	defer qs.mu.Unlock()
	for in, queues := range qs.byKind {
		if wanted, _, _ := strings.Cut(in.kind, "@"); wanted == "" || wanted == name {
			for q := range queues {
				q.notify()
			}
		}
	}
}

// waitQueue holds the waiters of a filter. It is safe for concurrent use.
type waitQueue struct {
	jobFilter
	users int // a reference count; see waitQueues.acquire
	// turn holds a token while a round is due and none is running. The receiver must run the round.
	turn chan struct{}

	mu             sync.Mutex  // guards the rest
	arrived        list.List   // waiters for which no round has searched
	idle           list.List   // waiters for which a round found nothing
	order          *fleetOrder // the order of idle; if nil, the longest wait comes first
	isRunning      bool        // a round is running, or turn has the token
	idleNeedSearch bool        // the idle waiters need another search
	isEmpty        bool        // no job was ready in the last round, nor has become ready since
	isPolling      bool        // a timer will call notify

	wakeTimer *time.Timer // calls wake after roundResult.wakeAfter; nil until needed
	wakeAt    time.Time   // when wakeTimer is due; zero once it has fired
}

// schedule starts a round, unless endRound will. q.mu is held.
func (q *waitQueue) schedule() {
	if !q.isRunning {
		q.isRunning = true
		q.turn <- struct{}{}
	}
}

// notify records that a job may have become ready.
func (q *waitQueue) notify() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.idleNeedSearch, q.isEmpty = true, false
	q.schedule()
}

func (q *waitQueue) add(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isEmpty {
		q.park(w)
		return
	}
	w.in, w.at = &q.arrived, q.arrived.PushBack(w)
	q.schedule()
}

// park makes a waiter idle, or ends an expired one. q.mu is held.
func (q *waitQueue) park(w *waiter) {
	if w.isExpired {
		close(w.done)
		return
	}
	if last := q.idle.Back(); last == nil || !q.order.precedes(w, last.Value.(*waiter)) {
		w.in, w.at = &q.idle, q.idle.PushBack(w)
		return
	}
	next := q.idle.Front() // the workers that get jobs, and so ask most often, are near the front
	for !q.order.precedes(w, next.Value.(*waiter)) {
		next = next.Next()
	}
	w.in, w.at = &q.idle, q.idle.InsertBefore(w, next)
}

// setOrder sorts the idle waiters, if the order is new.
func (q *waitQueue) setOrder(o *fleetOrder) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.order == o {
		return
	}
	q.order = o
	var idle []*waiter
	for e := q.idle.Front(); e != nil; e = e.Next() {
		idle = append(idle, e.Value.(*waiter))
	}
	o.sort(idle)
	for _, w := range idle {
		q.idle.MoveToBack(w.at)
	}
}

// precedesIdle reports whether an arrived waiter is served before the first idle one.
func (q *waitQueue) precedesIdle(w *waiter) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.idle.Len() > 0 && q.order.precedes(w, q.idle.Front().Value.(*waiter))
}

// expire ends a wait once at least one round has searched for the waiter.
func (q *waitQueue) expire(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.isExpired = true; w.in == &q.idle {
		w.unlink()
		close(w.done)
	}
}

// cancel ends a wait now or, if a round holds the waiter, with that round.
func (q *waitQueue) cancel(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.isCancelled = true; w.in != nil {
		w.unlink()
		close(w.done)
	}
}

// beginRound takes up to limit of the arrived waiters, and returns how many idle waiters need a search.
func (q *waitQueue) beginRound(limit int) (arrived []*waiter, idle int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(arrived) < limit && q.arrived.Len() > 0 {
		w := q.arrived.Front().Value.(*waiter)
		w.unlink()
		arrived = append(arrived, w)
	}
	if q.idleNeedSearch {
		idle = q.idle.Len()
	}
	q.idleNeedSearch = false
	return arrived, idle
}

// takeIdle takes the first idle waiter, or returns nil.
func (q *waitQueue) takeIdle() *waiter {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.idle.Len() == 0 {
		return nil
	}
	w := q.idle.Front().Value.(*waiter)
	w.unlink()
	return w
}

// roundResult is the outcome of a round for its queue.
type roundResult struct {
	held       []*waiter // the round's waiters, in the order in which it took them
	isPartial  bool      // idle waiters still need a search
	isEmpty    bool      // no ready job is left
	hasSkipped bool      // a ready job was skipped, and may become leasable without a notification

	wakeAfter time.Duration // if not 0, a skipped job may be available after this time
}

// wakeWithin schedules another round after at most d, unless d is 0.
func (r *roundResult) wakeWithin(d time.Duration) {
	isEarliest := r.wakeAfter == 0 || d < r.wakeAfter
	if d > 0 && isEarliest {
		r.wakeAfter = d
	}
}

// endRound completes or requeues the waiters of a round, and schedules another round if needed.
func (q *waitQueue) endRound(r *roundResult) {
	q.mu.Lock()
	defer q.mu.Unlock()
	next := q.arrived.Front()
	for _, w := range r.held {
		switch {
		case len(w.leases) > 0 || w.err != nil || w.isCancelled:
			close(w.done)
		case !w.isRetry:
			q.park(w)
		case next == nil:
			w.in, w.at = &q.arrived, q.arrived.PushBack(w)
		default:
			w.in, w.at = &q.arrived, q.arrived.InsertBefore(w, next)
		}
		w.isRetry = false
	}
	q.idleNeedSearch = q.idleNeedSearch || r.isPartial
	q.isEmpty = r.isEmpty && !r.hasSkipped && !q.idleNeedSearch
	if r.hasSkipped && !q.isPolling {
		q.isPolling = true
		time.AfterFunc(stepInterval, q.poll)
	}
	if r.wakeAfter > 0 && r.wakeAfter <= stepInterval { // for a longer delay, the timer that calls q.poll fires first
		q.setWakeTimer(r.wakeAfter)
	}
	if q.isRunning = false; q.idleNeedSearch || q.arrived.Len() > 0 {
		q.schedule()
	}
}

// setWakeTimer calls notify after at most d. It never postpones the timer, which may be for an idle waiter that the
// last round did not consider. q.mu is held.
func (q *waitQueue) setWakeTimer(d time.Duration) {
	at := time.Now().Add(d)
	if !q.wakeAt.IsZero() && q.wakeAt.Before(at) {
		return
	}

	q.wakeAt = at
	if q.wakeTimer == nil {
		q.wakeTimer = time.AfterFunc(d, q.wake)
		return
	}
	q.wakeTimer.Reset(d)
}

// wake starts the round that wakeTimer was set for.
func (q *waitQueue) wake() {
	q.mu.Lock()
	q.wakeAt = time.Time{}
	q.mu.Unlock()
	q.notify()
}

// poll starts a round to look again at the jobs that an earlier round has skipped.
func (q *waitQueue) poll() {
	q.mu.Lock()
	q.isPolling = false
	q.mu.Unlock()
	q.notify()
}
