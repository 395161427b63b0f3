package hashjobs

import (
	"context"
	"errors"
	"sync"
	"time"
)

// stepInterval is how often leases are checked for expiry.
const stepInterval = 100 * time.Millisecond

// Run expires leases, samples the throughput and refills the window from disk, until ctx is done.
func (q *Queue) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { q.peerSummary.follow(ctx) })

	tick := time.NewTicker(stepInterval)
	defer tick.Stop()
	var sampled time.Time
	loader := &q.leaser.loader
	loader.requestRefill()

	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-loader.refill:
			err = loader.fillWindow(ctx)
		case <-tick.C:
			now := q.now()
			if now.Sub(sampled) >= time.Second || now.Before(sampled) {
				sampled = now
				q.meter.tick(now, q.store.JobTable.CountsOf(q.node).Open > 0, q.leaser.sumWorkers())
				err = loader.loadLowerPriorities(ctx)
			}
			err = errors.Join(q.leaser.step(ctx, now), q.leaser.FollowPauses(ctx), err)
			q.steppedAt.Store(now.UnixMicro())
		}

		if err != nil && ctx.Err() == nil {
			if q.store.JobTable.Err() != nil {
				return nil // the store has failed, and its writer returns the error
			}
			q.log.Warn("queue step failed; will retry", "err", err)
		}
	}
}

// SteppedAt returns when Run last checked the leases, or the zero time.
func (q *Queue) SteppedAt() time.Time {
	if at := q.steppedAt.Load(); at != 0 {
		return time.UnixMicro(at)
	}
	return time.Time{}
}

// Stop ends all long polls. A node with a peer then refuses new consuming pulls; other requests are still served.
func (q *Queue) Stop() {
	q.closeStopping()
	q.leaser.fetcher.stop()
}
