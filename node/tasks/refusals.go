package tasks

import (
	"context"

	"workmanager/jobs"
)

// RefuseOutput handles a failure to store an output. See web.Tasks.
func (t *Tasks) RefuseOutput(ctx context.Context, ticket string, size int64, why error) error {
	isTooLarge := jobs.CodeOf(why) == jobs.CodeTooLarge
	if t.cfg.Inbox != "" || !isTooLarge && !jobs.IsNoRoom(why) { // a run stops if its private node is full
		return why
	}
	if _, err := t.checkTicket(ctx, ticket); err != nil {
		return why
	}
	l, err := t.cfg.Store.LeasedTask(ctx, ticket)
	switch {
	case jobs.CodeOf(err) == jobs.CodeLeaseEnded && !isTooLarge: // so that the worker stops sending
		return err
	case err != nil:
		return why
	case !isTooLarge:
		err = t.cfg.Store.RecordRefusal(ctx, ticket, size, why.Error())
	case !l.Task.IsLeasedToRun(): // a run still has the output, and decides itself
		_, err = t.Report(ctx, []jobs.TaskReport{{Ticket: ticket, Error: jobs.OutputTooLarge(why).Error(), Final: true}})
	}
	if err != nil && ctx.Err() == nil {
		t.cfg.Log.Warn("cannot fail a job whose output was refused", "job", l.Job.ID, "err", err)
	}
	return why
}
