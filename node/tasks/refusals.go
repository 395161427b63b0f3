package tasks

import (
	"context"

	"workmanager/jobs"
)

// RefuseOutput handles a program job's output that the node could not store, and returns the error for the
// worker. A full disk is recorded, and an oversized output fails the job. ticket identifies the lease.
func (t *Tasks) RefuseOutput(ctx context.Context, ticket string, size int64, why error) error {
	isTooLarge := jobs.CodeOf(why) == jobs.CodeTooLarge
	// Inbox is set only on the private node, whose run stops on the error.
	if t.cfg.Inbox != "" || !isTooLarge && !jobs.IsNoRoom(why) {
		return why
	}
	id, err := t.checkTicket(ctx, ticket)
	if err != nil {
		return why
	}
	task, err := t.cfg.Store.AwaitsOutput(ctx, ticket)
	switch {
	case jobs.CodeOf(err) == jobs.CodeLeaseEnded && !isTooLarge: // so that the worker stops sending
		return err
	case err != nil:
		return why
	case !isTooLarge:
		err = t.cfg.Store.RecordRefusal(ctx, ticket, size, why.Error())
	case !task.IsLeasedToRun(): // a "workmanager run" with the lease still has the output, and decides
		_, err = t.Report(ctx, []jobs.TaskReport{{Ticket: ticket, Error: jobs.OutputTooLarge(why).Error(), Final: true, ByNode: true}})
	}
	if err != nil && ctx.Err() == nil {
		t.cfg.Log.Warn("cannot fail a job whose output was refused", "job", id, "err", err)
	}
	return why
}
