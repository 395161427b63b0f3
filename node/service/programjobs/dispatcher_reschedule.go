package programjobs

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// Reschedule moves the start of a delayed job. See server.Tasks.
func (d *Dispatcher) Reschedule(ctx context.Context, id jobs.ID, at time.Time, ack jobs.Ack) ([]jobs.Outcome, error) {
	return d.reschedule(ctx, []jobs.ID{id}, "", at, ack)
}

// RescheduleWaiting moves the start of many jobs in one commit. The parameter from is the reason why the jobs are
// expected to be waiting, or "" for any; a job that no longer waits for that reason is refused.
func (d *Dispatcher) RescheduleWaiting(ctx context.Context, ids []jobs.ID, from jobs.Waiting, at time.Time) ([]jobs.Outcome, error) {
	return d.reschedule(ctx, ids, from, at, jobs.AckDefault)
}

func (d *Dispatcher) reschedule(ctx context.Context, ids []jobs.ID, from jobs.Waiting, at time.Time, ack jobs.Ack) ([]jobs.Outcome, error) {
	for _, id := range ids {
		if err := d.checkUpToDate(ctx, id); err != nil {
			return nil, err
		}
	}
	return d.commit.Write(ctx, ids, ack, func() ([]jobs.Outcome, error) {
		out, err := d.taskTable.Reschedule(ctx, ids, from, at)
		if err != nil {
			return nil, err
		}
		for i := range out {
			if out[i].Job == (jobs.Job{}) {
				out[i].Err = d.commit.MissingError(ctx, ids[i])
			}
		}
		return out, nil
	})
}

// checkUpToDate returns an error if the peer may have a change to the job that this node lacks, and that
// could win the merge.
func (d *Dispatcher) checkUpToDate(ctx context.Context, id jobs.ID) error {
	if err := d.pair.Behind(); err != nil {
		return err
	}
	parked, _, err := d.replica.ParkedVersion(ctx, id)
	if parked == nil || err != nil || !rights.Sees(ctx, parked.Job) || !d.pair.IsFeedArriving() {
		return err
	}
	return jobs.Errorf(jobs.CodeUnavailable, "job %s has changed at the peer and is not replicated here yet: try again, or use the peer", id).Retry(time.Second)
}
