package hashjobs

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
)

// rebalanceInterval is how often this node looks for work among the peer's jobs.
const rebalanceInterval = 50 * time.Millisecond

// rebalancer finds work among the peer's jobs. Only the goroutine of Rebalance uses it.
type rebalancer struct {
	*deps
	leases   leaseTaker
	requests <-chan struct{} // leaser.wantsTakeover
}

// leaseTaker is what the rebalancer needs of the leaser.
type leaseTaker interface {
	checkWorkers() (isIdle, isBlocked bool, cores int)
	wakeAll()
	dropLeased([]reserve) (reserved int)
	takeOver(ctx context.Context, ids []jobs.ID, peer string) error
}

// Rebalance finds work among the peer's jobs, until ctx is done.
func (r *rebalancer) Rebalance(ctx context.Context) error {
	t := &takeover{deps: r.deps, leases: r.leases}
	tick := time.NewTicker(rebalanceInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-r.requests:
		}
		if err := r.rebalance(ctx, t); err != nil && ctx.Err() == nil && r.store.JobTable.Err() == nil {
			r.log.Warn("cannot move jobs from the peer; will retry", "err", err)
		}
	}
}

// rebalance finds work among the peer's jobs. Each hash job belongs to one node of the pair, and only that node leases
// it. A peer that serves gives its jobs away, and one that does not has them taken over.
func (r *rebalancer) rebalance(ctx context.Context, t *takeover) error {
	isIdle, isBlocked, cores := r.leases.checkWorkers()
	if isBlocked {
		return nil
	}

	endDecision := r.pair.BeginDecision()
	defer endDecision()
	p := r.pair.Peer()
	if p.IsRejoining { // it might not read a takeover before it leases the same jobs, and both nodes would deliver them
		return nil
	}
	if p.LoadFresh && (p.Load.IsBehind || p.Load.IsStale) {
		return t.fromBehind(ctx, p.Node, isIdle)
	}
	t.behindSince = time.Time{}

	heads, dead := sharedLoad(r.pair).Heads, r.pair.MayTakeOver()
	switch {
	case dead != "":
		return t.fromDead(ctx, dead, cores)
	case heads != nil && *heads != hashlease.Heads{}:
		// Let the idle workers fetch the peer's jobs.
		r.leases.wakeAll()
	}
	return nil
}
