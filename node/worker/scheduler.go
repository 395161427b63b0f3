package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"workmanager/node/internal/exec"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// prefetchTime is how much work a worker prefetches (leases beyond its free slots), and the maximum duration of
	// a short job.
	prefetchTime = 50 * time.Millisecond
	// maxPrefetch bounds the prefetched jobs.
	maxPrefetch = 128
	// A prefetched job is released if it gets no slot within prefetchWaitFactor times prefetchTime.
	prefetchWaitFactor = 4
	// streakTimeout is how long after its last job a worker resets its count of consecutive short jobs (streak).
	streakTimeout = time.Second
)

// errNoSlot is returned for a prefetched job that would have to wait behind a long job.
var errNoSlot = errors.New("all slots are busy")

// scheduler decides how many jobs a worker leases, and assigns slots, cores and memory to them in order.
//
// A worker normally leases a job for each free core, and the next job after the report. While jobs are
// short and the node has a backlog, the worker also prefetches jobs, so that one request serves many jobs.
// While a job waits for resources, the worker requests no other jobs, so that a large job cannot starve.
//
// No job overtakes one that is released for lack of a slot: all later prefetched jobs are released too, including
// any from a request in flight, and the next request waits until the node has them back.
//
// A scheduler is safe for concurrent use, but only one goroutine may call beginRequest.
type scheduler struct {
	resources    client.Needs
	targets      func() int // returns how many lease requests it takes to ask for all of the worker's kinds
	prefetchTime time.Duration
	newSlot      func() *slot
	wake         chan struct{} // wakes beginRequest when a request is due

	mu     sync.Mutex // guards the rest
	size   int        // the cores that may be used now, at most resources.Cores
	cores  int        // cores in use
	memory int64
	idle   []*slot        // unused slots, reused last in, first out, so that few slots need a supervisor and files
	isBusy []bool         // whether each slot number is in use; indexed by reservation.number - 1
	queue  []*reservation // leased jobs without a slot
	held   int            // leased jobs that have not been reported
	ended  int            // held jobs that have freed their slots

	withheld map[*exec.Crash]int // the cores that stay unused because of each crash

	evicted    int // jobs that evict has removed from the queue, and that have not been reported
	generation int // increases when the prefetched jobs are evicted

	requests, requested int  // lease requests in flight, and the total of jobs that they ask for
	hasBacklog          bool // the last request got all the jobs that it asked for
	jobCores            int  // cores needed by the latest job

	streak     int           // consecutive short jobs
	mean       time.Duration // mean duration of those short jobs
	lastFinish time.Time
}

// request describes a lease request that the scheduler allows the worker to send.
type request struct {
	jobs       int
	isPrefetch bool // there is no free slot for some of the jobs
	generation int  // of the scheduler, when the request began
}

// reservation is a leased job's place in the queue.
type reservation struct {
	cores      int
	memory     int64
	isPrefetch bool
	wasLost    bool          // the lease of the job's previous attempt expired
	isEvicted  bool          // the job gets no slot, and must be released
	hasEnded   bool          // the job has freed its slot
	decided    chan struct{} // closed when slot or isEvicted is set
	slot       *slot
	number     int // slot number, counted from 1: the lowest that was free
}

func newScheduler(resources client.Needs, targets func() int, newSlot func() *slot) *scheduler {
	return &scheduler{
		resources: resources, size: resources.Cores, targets: targets, prefetchTime: prefetchTime, newSlot: newSlot,
		wake: make(chan struct{}, 1), jobCores: 1, withheld: map[*exec.Crash]int{},
	}
}

// resize limits the cores in use, so that a worker leases jobs only for its ready handler processes.
func (s *scheduler) resize(cores int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.size = cores
	s.dispatch()
}

// withhold leaves the cores of the running job t unused for withholdTime, and returns how many remain. It does nothing
// and returns false if t runs alone, if no core would remain, or if the crash has cost a slot already.
func (s *scheduler) withhold(t *reservation, crash *exec.Crash) (remaining int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	remaining = s.allowedCores() - t.cores
	if s.cores == t.cores || remaining < 1 || s.withheld[crash] > 0 {
		return 0, false
	}

	s.withheld[crash] = t.cores
	time.AfterFunc(withholdTime, func() { s.restore(crash) })
	return remaining, true
}

// withholdCores leaves cores unused until restore is called with crash.
func (s *scheduler) withholdCores(crash *exec.Crash, cores int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.withheld[crash] = cores
}

// restore returns to use the cores that are withheld because of crash, if any.
func (s *scheduler) restore(crash *exec.Crash) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.withheld, crash)
	s.dispatch()
}

// allowedCores returns the number of cores that are not withheld. s.mu is held.
func (s *scheduler) allowedCores() int {
	n := s.resources.Cores
	for _, cores := range s.withheld {
		n -= cores
	}
	return n
}

// prefetchCount returns how many jobs to lease beyond the free cores. s.mu is held.
func (s *scheduler) prefetchCount() int {
	if !s.hasBacklog || s.size == 0 {
		return 0
	}

	// A short job counts once it is reported, or a worker that cannot report would prefetch ever more.
	reported := max(s.streak-s.ended, 0)
	return min(maxPrefetch, reported/2, int(time.Duration(s.resources.Cores)*s.prefetchTime/max(s.mean, 1))/s.jobCores)
}

// nextRequest returns the lease request to send now, or the zero request if none is due. s.mu is held.
func (s *scheduler) nextRequest() request {
	if s.evicted > 0 {
		return request{}
	}

	size := min(s.size, s.allowedCores())
	ahead, free := s.prefetchCount(), (size-s.cores+s.jobCores-1)/s.jobCores
	maxRequests := min(s.targets(), s.resources.Cores) // one slot keeps the order, which concurrent responses could swap

	// The second argument of min bounds the jobs that are leased and not yet reported: one for each core, one batch of
	// prefetched jobs, and two batches of finished jobs whose reports are unsent. "ahead" is the size of a batch.
	n := min(free+ahead-len(s.queue), s.resources.Cores+3*ahead-s.held) - s.requested
	isJobBlocked := len(s.queue) > 0 && !s.queue[0].isPrefetch
	if n <= 0 || s.requests >= maxRequests || isJobBlocked || len(s.queue) > ahead/2 {
		return request{}
	}

	share := (n-1)/(maxRequests-s.requests) + 1
	return request{jobs: min(share, api.MaxBatchJobs), isPrefetch: ahead > 0, generation: s.generation}
}

// beginRequest waits until the worker should lease jobs. It returns false if ctx ends first.
func (s *scheduler) beginRequest(ctx context.Context) (request, bool) {
	for ctx.Err() == nil {
		s.mu.Lock()
		r := s.nextRequest()
		if r.jobs > 0 {
			s.requests, s.requested = s.requests+1, s.requested+r.jobs
			s.mu.Unlock()
			return r, true
		}
		s.mu.Unlock()
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
	}
	return request{}, false
}

// endRequest queues the jobs that a request has leased. For each reservation, the caller must call acquire and later
// markReported.
func (s *scheduler) endRequest(r request, leased []*client.Taken) []*reservation {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests--
	s.requested -= r.jobs
	s.held += len(leased)
	s.hasBacklog = len(leased) >= r.jobs
	if time.Since(s.lastFinish) > max(streakTimeout, s.prefetchTime) {
		s.streak = 0
	}

	reservations := make([]*reservation, len(leased))
	for i, job := range leased {
		t := &reservation{cores: min(max(job.Needs.Cores, 1), s.resources.Cores), memory: job.Needs.Memory, isPrefetch: r.isPrefetch, wasLost: job.WasLost, decided: make(chan struct{})}
		if s.resources.Memory > 0 {
			t.memory = min(t.memory, s.resources.Memory)
		}
		reservations[i], s.jobCores = t, t.cores
	}

	s.queue = append(s.queue, reservations...)
	if r.generation != s.generation {
		s.evict(len(s.queue) - len(reservations))
	}
	s.dispatch()
	return reservations
}

// evict removes the prefetched jobs from s.queue[from:], so that their calls of acquire fail. s.mu is held.
func (s *scheduler) evict(from int) {
	for _, t := range s.queue[from:] {
		if t.isPrefetch {
			t.isEvicted = true
			s.evicted++
			close(t.decided)
		}
	}
	s.queue = slices.DeleteFunc(s.queue, func(t *reservation) bool { return t.isEvicted })
}

// evictPrefetched evicts all prefetched jobs, including any from a request in flight.
func (s *scheduler) evictPrefetched() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.evict(0)
	s.generation++
}

// dispatch gives slots to the first jobs of the queue, and wakes beginRequest. s.mu is held.
func (s *scheduler) dispatch() {
	for len(s.queue) > 0 {
		t := s.queue[0]
		lacksMemory := s.resources.Memory > 0 && s.memory+t.memory > s.resources.Memory
		allowed := max(s.allowedCores(), t.cores) // a job that needs withheld cores runs alone
		if s.cores+t.cores > min(s.size, allowed) || lacksMemory {
			break
		}

		s.cores += t.cores
		s.memory += t.memory
		s.queue = s.queue[1:]

		if last := len(s.idle) - 1; last >= 0 {
			t.slot, s.idle = s.idle[last], s.idle[:last]
		} else {
			t.slot = s.newSlot()
		}

		t.number = slices.Index(s.isBusy, false) + 1
		if t.number == 0 {
			s.isBusy = append(s.isBusy, false)
			t.number = len(s.isBusy)
		}
		s.isBusy[t.number-1] = true

		close(t.decided)
	}

	if s.nextRequest().jobs > 0 {
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

// acquire waits for a job's slot, which the caller must free unless there is an error. The wait ends
// with either context.
func (s *scheduler) acquire(ctx, leasing context.Context, t *reservation) (*slot, error) {
	var expired <-chan time.Time
	if t.isPrefetch {
		limit := prefetchWaitFactor * s.prefetchTime
		if t.wasLost { // do not queue a job whose earlier lease was lost: another job might crash this worker and lose it again
			limit = 0
		}
		timer := time.NewTimer(limit)
		defer timer.Stop()
		expired = timer.C
	}

	select {
	case <-t.decided:
	case <-expired:
	case <-ctx.Done():
	case <-leasing.Done():
	}
	err := cmp.Or(context.Cause(ctx), context.Cause(leasing))

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case t.isEvicted:
	case t.slot == nil && err == nil:
		s.evict(slices.Index(s.queue, t))
		s.generation++
		s.streak = 0
	case t.slot == nil:
		s.queue, s.streak = slices.DeleteFunc(s.queue, func(other *reservation) bool { return other == t }), 0
	case err != nil:
		s.releaseSlot(t)
	default:
		return t.slot, nil
	}

	s.dispatch()
	return nil, cmp.Or(err, errNoSlot)
}

func (s *scheduler) releaseSlot(t *reservation) {
	t.slot.usedAt, s.isBusy[t.number-1] = time.Now(), false
	s.cores -= t.cores
	s.memory -= t.memory
	s.idle = append(s.idle, t.slot)
}

// free releases the slot of a job that has occupied it for d. Only a short job that succeeded with a small output
// (isSmallSuccess) extends the streak that enables prefetching; any other job resets it.
func (s *scheduler) free(t *reservation, d time.Duration, isSmallSuccess bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.releaseSlot(t)
	t.hasEnded = true
	s.ended++
	s.lastFinish = t.slot.usedAt
	if isSmallSuccess && !t.wasLost && d <= s.prefetchTime {
		s.streak++
		s.mean += (d - s.mean) / time.Duration(min(s.streak, 16))
	} else {
		s.streak = 0
	}
	s.dispatch()
}

// markRefused stops prefetching until further reports are accepted.
func (s *scheduler) markRefused() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.streak = 0
}

// markReported records that a job has been reported.
func (s *scheduler) markReported(t *reservation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held--
	if t.hasEnded {
		s.ended--
	}
	if t.isEvicted {
		s.evicted--
	}
	s.dispatch()
}

// mayDelayReports reports whether pending reports may be delayed to fill a batch: prefetched jobs keep
// the slots busy, and the reports cover less than prefetchTime of work.
func (s *scheduler) mayDelayReports(pending int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.queue) > 0 && s.queue[0].isPrefetch && pending < s.prefetchCount()
}

// closeIdle ends the supervisors and deletes the files of the slots that have been idle for at least d.
func (s *scheduler) closeIdle(d time.Duration) {
	s.mu.Lock()
	n := 0
	for n < len(s.idle) && time.Since(s.idle[n].usedAt) >= d {
		n++
	}
	stale := slices.Clone(s.idle[:n])
	s.idle = slices.Delete(s.idle, 0, n)
	s.mu.Unlock()
	var closing sync.WaitGroup
	for _, slot := range stale {
		closing.Go(slot.close)
	}
	closing.Wait()
}
