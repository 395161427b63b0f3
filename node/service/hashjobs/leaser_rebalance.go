package hashjobs

import (
	"context"
	"slices"

	"workmanager/jobs"
)

// checkWorkers reports whether a worker is idle and whether leasing is blocked, and counts the workers' cores.
func (l *leaser) checkWorkers() (isIdle, isBlocked bool, cores int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.updateLeasingBlocked()
	return l.hasIdleWorkers(), l.leasingBlocked || l.paused, l.cores()
}

// hasIdleWorkers reports whether a worker is waiting and no job is available. l.mu must be held.
func (l *leaser) hasIdleWorkers() bool {
	return l.waiters > 0 && l.table.Waiting() == 0 && !l.loader.window.moreOnDisk
}

// requestTakeover makes the rebalancer refill the reserves at once if the peer is dead. At its usual pace, it would starve
// the workers of a node that has no other jobs.
func (l *leaser) requestTakeover() {
	if l.pair.MayTakeOver() == "" {
		return
	}
	select {
	case l.wantsTakeover <- struct{}{}:
	default:
	}
}

// dropLeased removes the jobs that no longer wait in the lease table from the reserves, and returns how many remain.
func (l *leaser) dropLeased(reserves []reserve) (reserved int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	hasLeft := func(id jobs.ID) bool { return !l.table.Waits(id) }
	for i := range reserves {
		r := &reserves[i]
		r.short = slices.DeleteFunc(r.short, hasLeft)
		r.long = slices.DeleteFunc(r.long, hasLeft)
		reserved += r.size()
	}
	return reserved
}

// takeOver makes this node the home of the jobs. They enter even a full window, since they may precede the jobs in it.
func (l *leaser) takeOver(ctx context.Context, ids []jobs.ID, peer string) error {
	if len(ids) == 0 {
		return nil
	}
	read := l.loader.beginRead()
	taken, err := l.store.JobTable.TakeOverJobs(ctx, ids, peer)
	l.meter.takenOver.Add(int64(len(taken)))

	l.mu.Lock()
	defer l.mu.Unlock()
	l.wakeWorkers(l.loader.finishRead(read, taken))
	return err
}
