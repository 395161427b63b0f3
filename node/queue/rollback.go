package queue

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/lease"
	"workmanager/jobs/store"
)

// Progress that a faulty worker reported may be wrong, so the job is rolled back. That happens at once in the lease
// table, and then in the job's stored row, so that neither a restarted node nor the peer resumes from a wrong hash.

// rollback is a rollback not yet committed to the row. The field unconditional is set if the job is not in this
// node's lease table. All progress in the row is then dropped.
type rollback struct {
	lease.Rollback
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
func (q *Queue) Rollbacks(id jobs.ID) (uint32, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.table.Restarts(id)
}

// Rollback resets a job to the first hash. A failed commit is retried later.
func (q *Queue) Rollback(ctx context.Context, id jobs.ID) {
	q.mu.Lock()
	b, here := q.table.RollbackToStart(id)
	if here {
		q.wakeWorkers(1)
	}
	b.ID = id
	q.rollbacks = append(q.rollbacks, rollback{b, !here})
	q.mu.Unlock()
	if err := q.saveRollbacks(ctx); err != nil && ctx.Err() == nil {
		q.log.Warn("cannot commit the rollback of a job; will retry", "job", id, "err", err)
	}
}

// Revoke ends the leases of the matching workers, forgets those workers, and returns the number of requeued jobs. It
// calls locked with q.mu held, before any of the jobs can be leased again.
func (q *Queue) Revoke(match func(worker string) bool, locked func()) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	requeued, rollbacks := q.table.RevokeAll(match)
	for _, b := range rollbacks {
		q.rollbacks = append(q.rollbacks, rollback{Rollback: b})
	}
	for key := range q.workers {
		if match(key) {
			delete(q.workers, key)
			q.table.WorkerLeft(key)
		}
	}
	q.wakeWorkers(requeued)
	locked()
	return requeued
}

// saveRollbacks commits the pending rollbacks. After a failure the next call retries.
func (q *Queue) saveRollbacks(ctx context.Context) error {
	q.savingRollbacks.Lock()
	defer q.savingRollbacks.Unlock()
	q.mu.Lock()
	unsaved := q.rollbacks
	q.mu.Unlock()
	if len(unsaved) == 0 {
		return nil
	}
	facts := make([]store.Fact, len(unsaved))
	var discarded jobs.Work
	for i, b := range unsaved {
		discarded = discarded.Add(b.From - b.To.Done)
		facts[i] = store.Fact{ID: b.ID, Apply: b.apply}
	}
	if _, err := q.store.JobTable.Record(ctx, facts); err != nil {
		return fmt.Errorf("roll back %d jobs: %w", len(unsaved), err)
	}
	q.log.Warn("progress discarded: a faulty worker may have computed it", "jobs", len(unsaved), "iterations", discarded.Clamp())
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rollbacks = q.rollbacks[len(unsaved):]
	return nil
}
