package hashjobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// step expires leases, and commits pending losses, rollbacks and quarantines.
func (l *leaser) step(ctx context.Context, now time.Time) error {
	open, isStalled := l.store.JobTable.CountsOf(l.node), l.store.JobTable.IsStalled()
	isBehind := l.pair.Behind() != nil
	peerLoad := sharedLoad(l.pair)

	l.mu.Lock()
	// Refill even if no worker asks for jobs here, because the peer may fetch them.
	l.loader.refillIfLow()

	// Expire no leases now. While the store is stalled, workers cannot renew them here, and while this node is behind,
	// workers may be renewing them at the peer.
	if isStalled || isBehind {
		l.hadOutage = true
		l.mu.Unlock()
		if isStalled {
			return nil
		}
		return errors.Join(l.saveRollbacks(ctx), l.verifier.Save(ctx))
	}

	wasSuspended := !l.lastStep.IsZero() && now.Sub(l.lastStep) > suspensionThreshold
	if wasSuspended || l.hadOutage {
		l.table.ExtendAll(now)
	}
	l.lastStep, l.hadOutage = now, false

	lost := l.table.Expire(now)
	l.meter.lost.Add(int64(len(lost)))
	for _, id := range lost {
		// A job that left the table when its lease expired belongs to the peer, so no loss is recorded for it.
		if !l.table.Has(id) {
			continue
		}
		restarts, _ := l.table.Restarts(id)
		l.losses = append(l.losses, loss{l.table.Work(id), l.table.Attempts(id), restarts, l.table.Retries(id), l.table.Blamed(id)})
	}
	stalled := l.endStalledLeases(now)

	l.updateCapacityEstimate(open.Remaining, &peerLoad)
	for key, s := range l.workers {
		timeout := workerTimeout
		if _, isSent := l.roster.Draining(s.worker); isSent {
			timeout = drainedTimeout
		}
		if now.Sub(s.at) > timeout && l.table.LeasesOf(key) == 0 {
			delete(l.workers, key)
			l.table.WorkerLeft(key)
		}
	}

	l.wakeWorkers(len(lost) + stalled)
	l.mu.Unlock()
	return errors.Join(l.saveLosses(ctx), l.saveRollbacks(ctx), l.verifier.Save(ctx))
}

// stallInterval is how often leases are checked for progress.
const stallInterval = 5 * time.Second

// endStalledLeases ends the leases without progress, and returns their number. l.mu must be held.
func (l *leaser) endStalledLeases(now time.Time) int {
	if now.Sub(l.stallCheckedAt).Abs() < stallInterval {
		return 0
	}
	l.stallCheckedAt = now
	n := 0
	for worker, s := range l.table.Stall(now) {
		n += s.Jobs
		// A job can stall every minute, so only its stalls number 1, 2, 4, 8 and so on are logged. s.News is the number
		// of this worker's jobs whose latest stall is one of those.
		if s.News > 0 {
			l.log.Warn("a worker renews leases without progress: the jobs are requeued for others", "worker", worker, "jobs", s.News)
		}
	}
	l.meter.stalled.Add(int64(n))
	return n
}

// loss is an expired lease of a hash job: the worker is presumed lost. Too many losses fail the job.
type loss struct {
	jobs.Lease        // the expired lease; its Start is the last reported progress
	attempts   uint32 // number of leases granted
	restarts   uint32 // the job's number of rollbacks at the expiry; a later rollback invalidates Start
	retries    uint32 // the job's number of retries at the expiry; a later retry makes the loss obsolete
	blamed     bool   // the loss counts toward failing the job; usually false if the same worker has lost the job before
}

// saveLosses commits the losses with the last reported progress, so that only consecutive losses without progress
// count against a job. It skips a job that now belongs to the peer, or was resubmitted with other data. A failed write
// is retried later. Only Queue.Run calls saveLosses.
func (l *leaser) saveLosses(ctx context.Context) error {
	if len(l.losses) == 0 {
		return nil
	}

	facts := make([]store.Fact, len(l.losses))
	for i, lost := range l.losses {
		facts[i] = store.Fact{ID: lost.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) {
			if j.Home != l.node || j.V1 != lost.V1 || j.Iterations != lost.Iterations || j.Retries != lost.retries {
				return j, false
			}

			j.Attempts = max(j.Attempts, lost.attempts)
			changed := false
			if j.Restarts <= lost.restarts {
				j, changed = j.Advance(lost.Start)
			}

			if !lost.blamed {
				return j, changed
			}
			return j.Lose(at())
		}}
	}

	if _, err := l.store.JobTable.Record(ctx, facts); err != nil {
		return fmt.Errorf("save lost workers: %w", err)
	}
	l.losses = nil
	return nil
}
