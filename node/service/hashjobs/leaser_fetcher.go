package hashjobs

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs/hash/hashlease"
	peersync "workmanager/sync"
)

// fetcher runs one fetch at a time, and remembers what the peer has fetched.
type fetcher struct {
	call func(context.Context, peersync.Fetch) (int, hashlease.Heads, error)
	now  func() time.Time

	mu          *sync.Mutex // leaser.mu; guards the rest
	current     *fetch      // nil unless one is in progress
	isStopped   bool
	endedAt     time.Time       // when the last fetch ended
	pause       time.Duration   // how long after endedAt no fetch starts
	given       hashlease.Heads // the earliest jobs that may have moved to the peer, which its heartbeat may not show yet
	givenAt     time.Time
	bulkGrantAt time.Time // when a worker last got at least hashlease.BulkJobs jobs
}

// fetch is a call that moves jobs here from the peer. All workers share it.
type fetch struct {
	timely context.Context // done when the call has ended, or after peerTimeout
	cancel context.CancelFunc
	done   chan struct{}
	heads  hashlease.Heads // valid after done; see wait
}

// wait returns the peer's new heads, or none if the worker should now lease from this node alone.
func (f *fetch) wait(ctx context.Context) hashlease.Heads {
	select {
	case <-f.timely.Done():
	case <-ctx.Done():
		return hashlease.Heads{}
	}

	select {
	case <-f.done:
		return f.heads
	default:
		return hashlease.Heads{}
	}
}

// isRecent reports whether t is less than d ago. A clock that is set back prolongs that by at most d.
func (f *fetcher) isRecent(t time.Time, d time.Duration) bool { return f.now().Sub(t).Abs() < d }

// mayFetch reports whether a worker may start or join a fetch. mu must be held.
func (f *fetcher) mayFetch() bool {
	switch {
	case f.isStopped:
		return false
	case f.current != nil:
		return f.current.timely.Err() == nil
	}
	return !f.isRecent(f.endedAt, f.pause)
}

// join returns the current fetch, or starts one from a peer with the given heads. mu must be held.
func (f *fetcher) join(request peersync.Fetch, theirs hashlease.Heads) *fetch {
	if f.current != nil {
		return f.current
	}

	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	timely, release := context.WithTimeout(ctx, peerTimeout)
	started := &fetch{timely: timely, cancel: cancel, done: make(chan struct{})}
	f.current = started
	go func() { // stop waits for it
		f.run(ctx, request, theirs)
		close(started.done)
		release()
		cancel()
	}()
	return started
}

func (f *fetcher) run(ctx context.Context, request peersync.Fetch, before hashlease.Heads) {
	moved, after, err := f.call(ctx, request)

	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err != nil, f.current.timely.Err() != nil:
		f.pause = peerTimeout
	case moved == 0 && after == before, moved == 0 && after == hashlease.Heads{}:
		f.pause = stepInterval
	default:
		f.pause = 0
		f.current.heads = after
	}
	f.current = nil
	f.endedAt = f.now()
	f.given = after
}

// stop cancels the current fetch, waits for it, and allows no other.
func (f *fetcher) stop() {
	f.mu.Lock()
	f.isStopped = true
	current := f.current
	f.mu.Unlock()

	if current != nil {
		current.cancel()
		<-current.done
	}
}

// recordGiven records that jobs move to the peer, from queues that had the given heads. mu must be held.
func (f *fetcher) recordGiven(heads hashlease.Heads) {
	f.given = f.given.Merge(heads)
	f.givenAt = f.now()
	f.pause = 0 // the peer is no longer empty
}

// withGiven adds the jobs that have just moved to the heads that the peer has reported.
func (f *fetcher) withGiven(reported hashlease.Heads) hashlease.Heads {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.isRecent(f.givenAt, peerTimeout) {
		f.given = hashlease.Heads{}
	}
	return reported.Merge(f.given)
}

// aheadLimit returns how many jobs the peer's next fetch may move. mu must be held.
func (f *fetcher) aheadLimit() int {
	if f.isRecent(f.givenAt, aheadPeriod) {
		return maxMovedAhead
	}
	return firstMovedAhead
}
