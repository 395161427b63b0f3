package hashjobs

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
)

// Retry queues failed jobs again; ack sets whether to wait for the peer's disk. A hash job that was created before a
// worker was last quarantined loses its saved progress.
func (c *canceller) Retry(ctx context.Context, ids []jobs.ID, ack jobs.Ack) ([]jobs.Outcome, error) {
	if err := c.commit.CheckWritable(ctx, ack); err != nil {
		return nil, err
	}
	if err := c.pair.Behind(); err != nil { // a failure at the peer, or a later one, would win the merge
		return nil, err
	}
	if c.pair.Paired() {
		for _, id := range ids {
			if err := c.fetchInputs(ctx, id); err != nil {
				return nil, err
			}
		}
	}
	return c.commit.Update(ctx, ids, ack, func(_ int, j jobs.Job, at store.Clock) (jobs.Job, bool) {
		j, opened := j.Retry(at())
		// A quarantined worker may have reported the checkpoint.
		if opened && j.Checkpoint.Done > 0 && c.predatesQuarantine(j.CreatedAt) {
			j, _ = j.Distrust()
		}
		return j, opened
	}, RetryError)
}

// fetchInputs copies the missing input and files of a failed program job from the peer.
func (c *canceller) fetchInputs(ctx context.Context, id jobs.ID) error {
	j, found, err := c.store.JobTable.Job(ctx, id)
	// A hash job has no files, and another client's job is not retried.
	if err != nil || !found || j.Kind == "" || !rights.Sees(ctx, j) {
		return err
	}
	err = c.pair.FetchInputs(ctx, id)
	if err != nil && jobs.CodeOf(err) == jobs.CodeInternal && ctx.Err() == nil {
		return jobs.Errorf(jobs.CodeUnavailable, "cannot copy the input of job %s from the other node: %v; try again", id, err).Retry(time.Second)
	}
	return err
}

// RetryError returns why a job was not reopened. It returns nil if the job was reopened earlier, because the client is
// then repeating a request whose response was lost.
func RetryError(j jobs.Job) error {
	switch {
	case j.Purged:
		return jobs.Errorf(jobs.CodeNotFailed, "job %s was erased by its owner: submit it again", j.ID)
	case j.Missing:
		return jobs.Errorf(jobs.CodeNotFailed, "the input of job %s was lost in a disk failure: submit it again, with the same Idempotency-Key to keep its ID", j.ID)
	case j.Rank == jobs.Cancelled:
		return jobs.Errorf(jobs.CodeNotFailed, "job %s was cancelled, and only a failed job can be retried: submit it again, with a new Idempotency-Key if it had one", j.ID)
	case j.Retries > 0 && j.Rank != jobs.Failed:
		return nil
	case j.Rank == jobs.Completed:
		return jobs.Errorf(jobs.CodeNotFailed, "job %s is completed: there is nothing to retry", j.ID)
	case j.Rank == jobs.Open:
		return jobs.Errorf(jobs.CodeNotFailed, "job %s has not failed: it is queued or leased", j.ID)
	}
	return jobs.Errorf(jobs.CodeNotFailed, "job %s was retried %d times, which is the limit: submit it again", j.ID, j.Retries)
}
