package hashjobs

import (
	"cmp"
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/hash/hashlease"
	peersync "workmanager/sync"
)

// Lease leases jobs to a worker. See hashworker.Source.
func (l *leaser) Lease(ctx context.Context, w jobs.Worker, c jobs.Capacity) ([]jobs.Lease, error) {
	var timeout <-chan time.Time
	var deadline time.Time
	if c.Wait > 0 {
		wait := min(c.Wait, jobs.MaxWait)
		t := time.NewTimer(wait)
		defer t.Stop()
		timeout, deadline = t.C, time.Now().Add(wait)
	}

	for {
		if err := l.checkWorkerLimit(w); err != nil {
			return nil, err
		}
		if l.handleDraining(ctx, w, timeout) {
			return nil, nil
		}
		if err := l.catchUpForLease(ctx, w, deadline); err != nil {
			return nil, err
		}

		switch g := l.grantInPairOrder(ctx, w, c); g.outcome {
		case granted:
			return l.deliverLeases(ctx, w, g.leases), nil
		case workerQuarantined:
			if lifted := l.verifier.Quarantined(w); lifted != nil && !l.await(ctx, timeout, lifted) {
				return nil, nil
			}
		default:
			l.requestTakeover()
			if !l.awaitJobs(ctx, timeout, g) {
				return nil, nil
			}
		}
	}
}

// catchUpForLease applies the peer's changes that decide whether a job may be leased.
func (l *leaser) catchUpForLease(ctx context.Context, w jobs.Worker, deadline time.Time) error {
	// While this node is behind, a remote worker gets an error and tries the peer. The built-in worker, whose
	// Instance is empty, gets no jobs and waits for them.
	if w.Instance != "" {
		if err := l.pair.AwaitCatchUp(ctx, time.Until(deadline), l.stopping); err != nil {
			return err
		}
	}
	return l.FollowPauses(ctx)
}

// awaitJobs waits after an empty grant, and reports whether to try again.
func (l *leaser) awaitJobs(ctx context.Context, timeout <-chan time.Time, g grant) bool {
	if g.outcome == searchUnfinished {
		return timeout != nil && ctx.Err() == nil
	}
	l.addWaiters(1)
	defer l.addWaiters(-1)
	return l.await(ctx, timeout, g.more)
}

func (l *leaser) addWaiters(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiters += n
}

// await reports whether event happens before a long poll ends. The timeout is nil for a request that does not wait.
func (l *leaser) await(ctx context.Context, timeout <-chan time.Time, event <-chan struct{}) bool {
	if timeout == nil {
		return false
	}
	select {
	case <-event:
		return true
	case <-timeout:
	case <-ctx.Done():
	case <-l.stopping:
	}
	return false
}

// grant is the result of one search for a worker's jobs.
type grant struct {
	outcome grantOutcome
	leases  []jobs.Lease
	fetch   *fetch
	more    <-chan struct{}
}

type grantOutcome int

const (
	granted           grantOutcome = iota // see grant.leases
	peerComesFirst                        // see grant.fetch
	workerQuarantined                     // it gets no jobs
	searchUnfinished                      // the search was interrupted so that others can take the lock
	noJobs                                // grant.more is closed when there are some
)

// grantOrWant leases available jobs, unless a peer with the given heads has jobs that come first.
func (l *leaser) grantOrWant(w jobs.Worker, c jobs.Capacity, theirs *hashlease.Heads) grant {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	if l.verifier.Quarantined(w) != nil {
		return grant{outcome: workerQuarantined}
	}

	l.recordWorker(now, w)
	l.updateLeasingBlocked()
	if isDraining, _ := l.roster.Draining(w); l.leasingBlocked || l.paused || isDraining {
		c.Jobs = 0
	}
	if !l.fetcher.mayFetch() {
		theirs = &hashlease.Heads{}
	}

	leases, wants := l.table.GrantOrWant(now, w.Key(), c, ttlOf(w), theirs)
	if len(wants) > 0 {
		request := peersync.Fetch{Wants: wants, IsIdle: l.table.Waiting() == 0}
		return grant{outcome: peerComesFirst, fetch: l.fetcher.join(request, *theirs)}
	}
	if len(leases) >= hashlease.BulkJobs {
		l.fetcher.bulkGrantAt = now
	}
	l.loader.refillIfLow()

	if len(leases) > 0 {
		if s := l.workers[w.Key()]; s.leasedAt.IsZero() {
			s.leasedAt = now
		}
		return grant{outcome: granted, leases: leases}
	}
	if l.table.Searches(w.Key()) {
		return grant{outcome: searchUnfinished}
	}
	if l.wake == nil {
		l.wake = make(chan struct{})
	}
	return grant{outcome: noJobs, more: l.wake}
}

// updateCapacityEstimate gives the lease table the number of lanes of all workers, and the amount of work that is only on
// disk or at the peer. open is the remaining iterations of this node's open jobs. l.mu must be held.
func (l *leaser) updateCapacityEstimate(open jobs.Work, peer *peersync.Load) {
	lanes := l.peerSummary.peerLanes(int(peer.Workers))
	for _, s := range l.workers {
		lanes += countLanes(s.worker.Cores, s.worker.Lanes)
	}

	var more jobs.Work
	if in := l.table.Remaining(); l.loader.window.moreOnDisk && (open.Hi > in.Hi || open.Hi == in.Hi && open.Lo > in.Lo) {
		more = open.Sub(in.Lo)
		more.Hi -= in.Hi
	}
	l.table.SetOutlook(lanes, more.Plus(peer.Remaining))
}

// countLanes returns the lanes of a worker. One that reports none is assumed to be like this machine.
func countLanes(cores, lanesPerCore int) int {
	return max(cores, 1) * cmp.Or(lanesPerCore, hashchain.Lanes())
}
