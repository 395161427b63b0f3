package tasks

import (
	"context"
	"time"

	"workmanager/jobs"
)

// Reschedule moves the start of a delayed job. See web.Tasks.
func (t *Tasks) Reschedule(ctx context.Context, id jobs.ID, at time.Time, ack jobs.Ack) ([]jobs.Outcome, error) {
	return t.cfg.Commit.Write(ctx, []jobs.ID{id}, ack, func() ([]jobs.Outcome, error) {
		out, found, err := t.cfg.Store.Reschedule(ctx, id, at)
		if err == nil && !found {
			out.Err = t.cfg.Commit.MissingError(ctx, id)
		}
		return []jobs.Outcome{out}, err
	})
}
