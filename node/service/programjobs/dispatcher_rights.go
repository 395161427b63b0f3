package programjobs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	peersync "workmanager/sync"
)

// A lease reveals a program job's variables and files, and the holder supplies the output. So a ticket
// alone is not enough: the caller must be the job's owner, an operator, a client that serves the job's kind,
// or the enrolled worker that took the lease. Callers are compared by name, so a credential can be replaced
// meanwhile.

// errNoLease must equal the store's error for a forged ticket, to avoid revealing the job.
var errNoLease = jobs.Errorf(jobs.CodeNotFound, "no such lease; use the Workmanager-Lease header from the response to POST /v1/work/KIND")

// checkTicket returns the job of a ticket, or an error unless the caller may use its lease.
func (d *Dispatcher) checkTicket(ctx context.Context, ticket string) (jobs.ID, error) {
	id, err := d.leases.TicketJob(ticket)
	if err != nil && d.pair.Paired() { // the other node may have a new key for signing tickets
		if d.exchange(ctx) != nil && len(d.leases.TicketKeys()) == 1 {
			return id, jobs.Errorf(jobs.CodeUnavailable, "cannot verify the lease, which the peer may have issued: %s", d.pair.Unasked()).Retry(time.Second)
		}
		id, err = d.leases.TicketJob(ticket)
	}
	if err == nil && rights.WorkerOf(ctx) != "" {
		return id, d.checkLeaseHolder(ctx, ticket)
	}
	if err != nil || rights.ViewOf(ctx) == "" && rights.OwnerOf(ctx) == "" { // the caller is not a restricted client
		return id, err
	}

	j, found, err := d.taskTable.Job(ctx, id)
	if err == nil && !found {
		var v jobs.View
		v, err = d.commit.Job(rights.WithView(ctx, ""), id) // the rights are checked below
		j = v.Job
	}

	if err == nil && rights.Serves(ctx, j.Kind) && !jobs.Reserved(j.Kind) {
		return id, nil
	}
	if jobs.CodeOf(err) == jobs.CodeNotFound || err == nil && !rights.Sees(ctx, j) {
		err = errNoLease
	}
	if err == nil {
		err = checkOwner(ctx, &j)
	}
	return id, err
}

// checkDelivered returns an error unless the caller may complete a job without sending the output. Only the job's
// submitter may, since it has the output already, and on a shared node only if the output is too large to store.
func (d *Dispatcher) checkDelivered(ctx context.Context, id jobs.ID, output jobs.Delivered) error {
	isAllowed := !rights.Enrolled(ctx) && (d.isPrivate || output.Size > d.maxBytes)
	if isAllowed && rights.OwnerOf(ctx) != "" {
		v, err := d.commit.Job(rights.WithView(ctx, ""), id)
		if err != nil {
			return err
		}
		isAllowed = checkOwner(ctx, &v.Job) == nil
	}
	if !isAllowed {
		return jobs.Invalid("body", "delivered", "value_error.const", "a shared node accepts a delivered output only from the job's owner, and only above --max-input-bytes; send the output itself")
	}
	return nil
}

// confirmRefusal returns the error to report for a request with a valid ticket that failed with err. For
// CodeLeaseEnded, it ends the lease if that is still current, so that the error is accurate. It turns CodeUnavailable
// into CodeLeaseEnded if neither node has the lease's row, so that the worker stops retrying.
func (d *Dispatcher) confirmRefusal(ctx context.Context, ticket string, err error) error {
	if err == nil {
		return nil
	}
	switch jobs.CodeOf(err) {
	case jobs.CodeLeaseEnded:
		if _, refusal := d.leases.LeasedTask(ctx, ticket); refusal == nil {
			return cmp.Or(d.leases.EndLease(ctx, ticket), err)
		}
	case jobs.CodeUnavailable:
		if id, isLost := d.isLeaseLost(ctx, ticket); isLost {
			return jobs.Errorf(jobs.CodeLeaseEnded, "the lease of job %s has ended: neither node has it any more; stop working on it", id)
		}
	}
	return err
}

// isLeaseLost reports whether both nodes are known to lack the row for which a ticket was issued.
func (d *Dispatcher) isLeaseLost(ctx context.Context, ticket string) (jobs.ID, bool) {
	id, err := d.leases.TicketJob(ticket)
	if err != nil || !d.pair.Connected() {
		return id, false
	}
	theirs, found, err := d.pair.Find(ctx, id)
	if err != nil || found && !d.leases.IsAheadOf(ticket, &theirs.Job) {
		return id, false
	}
	_, err = d.leases.LeasedTask(ctx, ticket)
	return id, jobs.CodeOf(err) == jobs.CodeUnavailable
}

// checkOwner refuses a client that does not own j. With --clients all, a client sees such jobs.
func checkOwner(ctx context.Context, j *jobs.Job) error {
	if owner := rights.OwnerOf(ctx); owner != "" && owner != j.Owner {
		return jobs.Errorf(jobs.CodeForbidden, "job %s does not belong to client %q: only its owner or an operator may lease it or use its lease", j.ID, owner)
	}
	return nil
}

// checkLeaseHolder returns an error unless the enrolled worker of ctx took the lease of a ticket.
func (d *Dispatcher) checkLeaseHolder(ctx context.Context, ticket string) error {
	id, attempt, err := d.leases.ParseTicket(ticket)
	if err != nil {
		return err
	}
	task, found, err := d.taskTable.Task(ctx, id)
	if err != nil {
		return err
	}
	if attempt > task.Attempt && d.pair.Connected() { // the peer gave the lease just now
		if v, ok, err := d.pair.Find(ctx, id); err == nil && ok && v.Task != nil {
			task, found = *v.Task, true
		}
	}
	if !found { // the caller's next call to the store reports the missing job
		return nil
	}

	worker, holders := rights.WorkerOf(ctx), task.Holders(attempt)
	switch {
	case worker != task.Holder() && d.roster.IsQuarantined(worker):
		// A quarantine revokes only the lease that the row names.
	case slices.Contains(holders, worker):
		return nil
	case slices.Contains(holders, ""):
		return d.checkRegistered(ctx, id)
	default:
		if isHolder, err := d.isHolderAtPeer(ctx, ticket); isHolder || err != nil {
			return err
		}
		if attempt == task.Attempt && task.Holder() != "" {
			return errNoLease
		}
	}
	return jobs.Errorf(jobs.CodeLeaseEnded, "the lease of job %s has ended; stop working on it", id)
}

const holdersTopic = "holders"

// isHolderAtPeer reports whether the peer knows the worker of ctx as a holder of the ticket's lease. If both nodes have
// leased one attempt, only the node whose lease has lost the merge knows its worker.
func (d *Dispatcher) isHolderAtPeer(ctx context.Context, ticket string) (bool, error) {
	holders, err := peersync.QueryJSON[[]string](ctx, d.pair, holdersTopic, ticket)
	if jobs.CodeOf(err) == jobs.CodeUnavailable && d.pair.MayTakeOver() == "" {
		return false, err // the worker tries again, or at the peer
	}
	if err != nil { // the peer is unreachable, or there is none
		return false, nil
	}
	return slices.Contains(holders, rights.WorkerOf(ctx)), nil
}

// serveHolders answers the peer's isHolderAtPeer.
func (d *Dispatcher) serveHolders(ctx context.Context, ticket string) ([]string, error) {
	id, attempt, err := d.leases.ParseTicket(ticket)
	if err != nil {
		return nil, err
	}
	task, _, err := d.taskTable.Task(ctx, id)
	if err != nil {
		return nil, err
	}
	return task.Holders(attempt), nil
}

// checkRegistered is the check for a lease whose holder is unknown, because the peer failed before
// replicating the lease: an enrolled worker must at least be able to lease the job, so the job's
// program must be one that an operator has registered.
func (d *Dispatcher) checkRegistered(ctx context.Context, id jobs.ID) error {
	j, _, err := d.taskTable.Job(ctx, id)
	if err != nil {
		return err
	}
	all, err := d.catalog.Programs(ctx)
	if err == nil && d.catalog.programOfJob(ctx, all, &j) == nil {
		return errNoLease
	}
	return err
}
