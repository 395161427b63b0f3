package programjobs

import (
	"context"

	"workmanager/jobs"
)

// RefuseOutput handles a program job's output that the node could not store, and returns the error for the
// worker. A full disk is recorded, and an oversized output fails the job. ticket identifies the lease.
func (d *Dispatcher) RefuseOutput(ctx context.Context, ticket string, size int64, cause error) error {
	isTooLarge := jobs.CodeOf(cause) == jobs.CodeTooLarge
	// A private node has nothing to record, because the run stops on the error.
	if d.isPrivate || !isTooLarge && !jobs.IsNoRoom(cause) {
		return cause
	}
	id, err := d.checkTicket(ctx, ticket)
	if err != nil {
		return cause
	}
	task, err := d.leases.AwaitsOutput(ctx, ticket)
	switch {
	case jobs.CodeOf(err) == jobs.CodeLeaseEnded && !isTooLarge: // so that the worker stops sending
		return err
	case err != nil:
		return cause
	case !isTooLarge:
		err = d.leases.RecordRefusal(ctx, ticket, size, cause.Error())
	case !task.IsLeasedToRun(): // a "workmanager run" that holds the lease still has the output, and handles the error itself
		_, err = d.Report(ctx, []jobs.TaskReport{{Ticket: ticket, Error: jobs.OutputTooLarge(cause).Error(), Final: true, ByNode: true}})
	}
	if err != nil && ctx.Err() == nil {
		d.log.Warn("cannot fail a job whose output was refused", "job", id, "err", err)
	}
	return cause
}
