package hashjobs

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/store"
)

// Progress that a faulty worker reported may be wrong, so the job is rolled back. That happens at once in the lease
// table, and then in the job's stored row, so that neither a restarted node nor the peer resumes from a wrong hash.

// rollback is a rollback not yet committed to the row. The field unconditional is set if the job is not in this
// node's lease table. All progress in the row is then dropped.
type rollback struct {
	hashlease.Rollback
	unconditional bool
}

// apply applies the rollback to the row, and reports whether the row changed. An unconditional rollback returns to the
// first hash. Any other returns to b.To, provided that the job has the same data and iterations, and that its
// rollback count is still b.Seen.
func (b rollback) apply(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
	switch {
	case b.unconditional:
		return j.Distrust()
	case j.V1 != b.V1 || j.Iterations != b.Iterations:
		return j, false
	}
	return j.TakeBack(b.To, b.Seen)
}

// Rollbacks returns how often a job in the table was rolled back.
func (l *leaser) Rollbacks(id jobs.ID) (uint32, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.Restarts(id)
}

// Rollback resets a job to the first hash. A failed commit is retried later.
func (l *leaser) Rollback(ctx context.Context, id jobs.ID) {
	l.mu.Lock()
	b, here := l.table.RollbackToStart(id)
	if here {
		l.wakeWorkers(1)
	}
	b.ID = id
	l.rollbacks = append(l.rollbacks, rollback{b, !here})
	l.mu.Unlock()
	if err := l.saveRollbacks(ctx); err != nil && ctx.Err() == nil {
		l.log.Warn("cannot commit the rollback of a job; will retry", "job", id, "err", err)
	}
}

// Revoke ends the leases of the matching workers, forgets those workers, and returns the number of requeued jobs. It
// calls locked with l.mu held, before any of the jobs can be leased again.
func (l *leaser) Revoke(match func(worker string) bool, locked func()) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	requeued, rollbacks := l.table.RevokeAll(match)
	for _, b := range rollbacks {
		l.rollbacks = append(l.rollbacks, rollback{Rollback: b})
	}
	for key := range l.workers {
		if match(key) {
			delete(l.workers, key)
			l.table.WorkerLeft(key)
		}
	}
	l.wakeWorkers(requeued)
	locked()
	return requeued
}

// saveRollbacks commits the pending rollbacks. After a failure the next call retries.
func (l *leaser) saveRollbacks(ctx context.Context) error {
	l.savingRollbacks.Lock()
	defer l.savingRollbacks.Unlock()
	l.mu.Lock()
	unsaved := l.rollbacks
	l.mu.Unlock()
	if len(unsaved) == 0 {
		return nil
	}
	facts := make([]store.Fact, len(unsaved))
	var discarded jobs.Work
	for i, b := range unsaved {
		discarded = discarded.Add(b.From - b.To.Done)
		facts[i] = store.Fact{ID: b.ID, Apply: b.apply}
	}
	if _, err := l.store.JobTable.Record(ctx, facts); err != nil {
		return fmt.Errorf("roll back %d jobs: %w", len(unsaved), err)
	}
	l.log.Warn("progress discarded: a faulty worker may have computed it", "jobs", len(unsaved), "iterations", discarded.Clamp())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rollbacks = l.rollbacks[len(unsaved):]
	return nil
}

// Sweep restarts the matching chains of this node whose checkpoint has an unknown author. See verify.Host.
func (l *leaser) Sweep(ctx context.Context, match func(jobs.Job) bool) error {
	if err := l.saveRollbacks(ctx); err != nil {
		return err
	}
	var rollbacks []hashlease.Rollback
	err := l.store.JobTable.EachCheckpointed(ctx, func(j jobs.Job) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if match(j) && !l.table.KnowsAuthors(j) {
			to := jobs.Progress{Done: 1, Value: j.V1}
			rollbacks = append(rollbacks, hashlease.Rollback{ID: j.ID, V1: j.V1, Iterations: j.Iterations, From: j.Checkpoint.Done, To: to, Seen: j.Restarts})
		}
	})
	if err != nil {
		return err
	}
	l.mu.Lock()
	for _, b := range rollbacks {
		l.rollbacks = append(l.rollbacks, rollback{Rollback: b})
	}
	l.mu.Unlock()
	return l.saveRollbacks(ctx)
}
