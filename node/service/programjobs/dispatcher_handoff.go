package programjobs

import (
	"context"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// A hand-off leases a new job to an idle worker in the commit that stores the job, which saves a search and a commit.
// It is a round whose only job is the new one, so the usual rules choose the worker. It happens only in a queue that
// has no ready job, and only if the peer need not be asked.

// commitSpecs stores a batch, with a hand-off if possible.
func (d *Dispatcher) commitSpecs(ctx context.Context, batch []jobs.TaskSpec) ([]jobs.Outcome, error) {
	r := d.beginHandOff(batch)
	if r == nil {
		return d.taskTable.Submit(ctx, batch)
	}
	defer r.queue.endRound(&r.roundResult)

	mayLease := d.pair.BeginLeases()
	if mayLease {
		defer d.pair.EndLeases()
	}
	h := store.HandOff{Grant: r.grants[0], IsValid: func() bool {
		return mayLease && !d.isStopping() && r.queue.hasNoReadyJob() && d.decidesClaims() // see commitGrants
	}}
	out, err := d.taskTable.SubmitTo(ctx, batch, &h)
	if err != nil || h.Lease == nil {
		d.unclaim(claimOf(h.Job)) // the worker keeps waiting
		return out, err
	}
	r.grantWaiters[0].leases = []jobs.TaskLease{*h.Lease}
	return out, nil
}

// beginHandOff returns a round that has granted the batch's only job, or nil. The caller must end the round.
func (d *Dispatcher) beginHandOff(batch []jobs.TaskSpec) *round {
	if len(batch) != 1 {
		return nil
	}
	spec := &batch[0]
	isPlain := spec.Worker == "" && spec.TTL == 0 && spec.Group.Key == "" && spec.RunAt.IsZero()
	if !isPlain || d.taskTable.IsFair(spec.Action.Kind) || !d.decidesClaims() {
		return nil
	}
	q := d.queues.beginIdleRound(spec.Action.Kind, spec.Owner)
	if q == nil {
		return nil
	}
	r := d.newRound(q, d.taskTable.NewSearchFor(spec))
	r.newKind = spec.Action.Kind
	// The submitter's rights and cancellation do not concern the waiters.
	r.match(context.Background(), nil, true)
	r.isEmpty = true // if the job is stored without a lease, its commit notifies the queue
	if len(r.grants) == 0 {
		q.endRound(&r.roundResult)
		return nil
	}
	return r
}

// beginIdleRound begins a round in a queue that names the kind, and has idle waiters but no ready job. It returns nil
// if there is none.
func (qs *waitQueues) beginIdleRound(kind, owner string) *waitQueue {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	for _, in := range [...]jobFilter{{kind, owner, roleUser}, {kind, "", roleUser}} {
		for q := range qs.byKind[in] {
			if q.beginIdleRound() {
				return q
			}
		}
	}
	return nil
}

func (q *waitQueue) beginIdleRound() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isRunning || !q.isEmpty || q.idle.Len() == 0 {
		return false
	}
	q.isRunning = true
	return true
}

func (q *waitQueue) hasNoReadyJob() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.isEmpty
}
