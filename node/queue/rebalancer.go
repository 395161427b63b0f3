package queue

import (
	"context"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lease"
	peersync "workmanager/sync"
)

// rebalanceInterval is how often this node looks for work among the peer's jobs.
const rebalanceInterval = 50 * time.Millisecond

// rebalancer finds work among the peer's jobs. Only the goroutine of Rebalance uses it.
type rebalancer struct {
	*deps
	leases   leaseTaker
	requests <-chan struct{} // leaser.wantsTakeover
	stealAt  time.Time       // the earliest time of the next steal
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
	case heads == nil && isIdle: // a peer of 0.9.0 or older sends no heads
		return r.steal(ctx)
	case heads != nil && *heads != lease.Heads{}:
		// Let the idle workers fetch the peer's jobs.
		r.leases.wakeAll()
	}
	return nil
}

// steal asks a peer of 0.9.0 or older, which serves no fetches, for half of its waiting jobs.
func (r *rebalancer) steal(ctx context.Context) error {
	p := r.pair.Peer()
	if p.Session == peersync.SessionDown || !p.LoadFresh || !isWorthStealing(&p.Load) || r.now().Before(r.stealAt) {
		return nil
	}
	r.stealAt = r.now().Add(stepInterval)

	n, err := r.pair.Steal(ctx, int(max(p.Load.Waiting/2, 1)))
	if errors.Is(err, peersync.ErrNoPeer) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("steal jobs: %w", err)
	}
	// The peer had nothing worth stealing, so back off.
	if n == 0 {
		r.stealAt = r.now().Add(10 * stepInterval)
	}
	return nil
}

// minBacklogToSteal applies when only a few jobs wait at the peer. An idle node then steals only if the peer's
// remaining work would take longer than this. With less work the peer soon starts the jobs itself.
const minBacklogToSteal = 10 * time.Second

// isWorthStealing reports whether an idle node should steal. It should if the peer has more waiting jobs than its
// workers will start soon, or has a long backlog and no free worker. leaser.Load gives the units of l.
func isWorthStealing(l *peersync.Load) bool {
	if l.Waiting > 2*l.Workers {
		return true
	}
	hasLongBacklog := l.Remaining.Float() > float64(l.Rate)*minBacklogToSteal.Seconds()
	return hasLongBacklog && l.Waiting > 0 && l.FreeLanes == 0
}
