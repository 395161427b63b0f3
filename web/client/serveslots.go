package client

import (
	"context"
	"sync"
	"time"

	"workmanager/web/api"
)

const (
	// prefetchTime is how much work a pool prefetches (leases beyond its free slots). A job that takes at most
	// this long counts as short.
	prefetchTime = 50 * time.Millisecond
	// maxPrefetch bounds the prefetched jobs.
	maxPrefetch = 2 * api.MaxBatchJobs
	// maxSlotWait is how long a prefetched job may wait for a slot.
	maxSlotWait = 4 * prefetchTime
	// longJob is a duration that makes free stop the prefetching.
	longJob = 2 * prefetchTime
)

// poolSlots decides how many jobs a pool leases, and limits how many run. For each leased job, call the
// methods add and acquire. If acquire succeeds, call free when the job has run; otherwise release the job and call
// markReleased. Call markReported after the job's report. poolSlots is safe for concurrent use, but only one
// goroutine may call awaitDemand and add.
//
// No job overtakes a released one: all later jobs are released too, including any from a request in flight, and the
// next request waits until the node has them back.
type poolSlots struct {
	busy chan struct{} // has an element for each running job
	wake chan struct{} // wakes awaitDemand

	mu           sync.Mutex    // guards the rest
	unfinished   int           // jobs that run or wait for a slot
	unreported   int           // jobs not yet reported, including the unfinished ones
	unstarted    int           // jobs that wait for a slot, or whose release is not yet reported
	isReleasing  bool          // the waiting jobs must be released; cleared when the next request begins
	shortJobs    int           // consecutive short jobs
	meanDuration time.Duration // mean duration of those jobs
	lastWaiter   slotWaiter    // the job that was added last
}

func newPoolSlots(n int) *poolSlots {
	return &poolSlots{busy: make(chan struct{}, n), wake: make(chan struct{}, 1)}
}

// awaitDemand waits until the pool should lease jobs, and returns how many. It returns 0 if ctx ends
// first. hasBacklog means that the last request got all the jobs that it requested.
func (s *poolSlots) awaitDemand(ctx context.Context, hasBacklog bool) int {
	for ctx.Err() == nil {
		if n := s.demand(hasBacklog); n > 0 {
			return n
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
	}
	return 0
}

// demand returns how many jobs the pool should lease now, which is none unless the result is positive.
func (s *poolSlots) demand(hasBacklog bool) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isReleasing && s.unstarted > 0 {
		return 0
	}
	s.isReleasing = false

	ahead := 0 // jobs to prefetch
	if hasBacklog {
		perSlot := int(min(prefetchTime/max(s.meanDuration, 1), maxPrefetch))
		// A short job counts once it is reported, or a pool that cannot report would prefetch ever more.
		reported := max(s.shortJobs-(s.unreported-s.unfinished), 0)
		ahead = min(maxPrefetch, reported, cap(s.busy)*perSlot)
	} else {
		s.shortJobs = 0
	}

	target := cap(s.busy) + ahead
	n := min(target-s.unfinished, 2*target-s.unreported)
	if n < ahead/2 { // wait, since a larger batch will soon be possible
		return 0
	}
	return min(n, api.MaxBatchJobs)
}

// slotWaiter is a job's place in the queue for slots, which keeps the order in which the node gave the jobs.
type slotWaiter struct{ previousDone, done chan struct{} }

// add counts a newly leased job, and returns its place in the queue for slots.
func (s *poolSlots) add() (t slotWaiter) {
	s.update(func() {
		s.unfinished++
		s.unreported++
		s.unstarted++
		t = slotWaiter{previousDone: s.lastWaiter.done, done: make(chan struct{})}
		s.lastWaiter = t
	})
	return t
}

// acquire waits for a slot. It reports false if ctx ends, if an earlier job was released, or if no slot is free
// within maxSlotWait, which means that the job is waiting behind long jobs.
func (s *poolSlots) acquire(ctx context.Context, t slotWaiter) bool {
	defer close(t.done)
	timeout := time.After(maxSlotWait)
	if t.previousDone != nil {
		<-t.previousDone // needs no timeout, because the previous job's own timeout comes first
	}

	// If a slot is free, ignore the timeout. It may have passed, and select would then choose at random.
	if len(s.busy) < cap(s.busy) {
		timeout = nil
	}

	s.mu.Lock()
	isReleasing := s.isReleasing
	s.mu.Unlock()

	if ctx.Err() == nil && !isReleasing {
		select {
		case s.busy <- struct{}{}:
			if s.markStarted() {
				return true
			}
			<-s.busy
		case <-timeout:
		case <-ctx.Done():
		}
	}

	s.update(func() {
		s.unfinished--
		s.shortJobs = 0
		s.isReleasing = true
	})
	return false
}

// markStarted counts a job that has got a slot. It reports false if releasePrefetched was called while the job waited.
func (s *poolSlots) markStarted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isReleasing {
		return false
	}
	s.unstarted--
	return true
}

// releasePrefetched makes acquire fail for the waiting jobs, if they outnumber the free slots.
func (s *poolSlots) releasePrefetched() {
	s.update(func() {
		s.shortJobs = 0
		if s.unfinished > cap(s.busy) {
			s.isReleasing = true
		}
	})
}

// free returns a slot that a job has occupied for d.
func (s *poolSlots) free(d time.Duration) {
	<-s.busy
	s.update(func() {
		s.unfinished--
		if d > prefetchTime {
			s.shortJobs = 0
			return
		}
		s.shortJobs++
		s.meanDuration += (d - s.meanDuration) / time.Duration(min(s.shortJobs, 16))
	})
}

func (s *poolSlots) markReleased() { s.update(func() { s.unstarted-- }) }

// markRefused stops prefetching until further reports are accepted.
func (s *poolSlots) markRefused() { s.update(func() { s.shortJobs = 0 }) }

func (s *poolSlots) markReported() { s.update(func() { s.unreported-- }) }

// update calls change with s.mu held, and wakes awaitDemand.
func (s *poolSlots) update(change func()) {
	s.mu.Lock()
	change()
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
