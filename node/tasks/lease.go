package tasks

import (
	"context"
	"time"

	"workmanager/jobs"
)

func clampTTL(ttl time.Duration) time.Duration {
	return min(max(ttl, jobs.MinTaskLease), jobs.MaxTaskLease)
}

// Lease leases the next program job of a kind (the name by which workers ask), waiting up to q.Wait.
func (t *Tasks) Lease(ctx context.Context, q jobs.LeaseQuery) (*jobs.TaskLease, error) {
	q.Owner, q.TTL = jobs.ViewOf(ctx), clampTTL(q.TTL)
	if q.Kind != "" || q.Owner == "" && !jobs.Enrolled(ctx) {
		if err := jobs.CheckKind("path", q.Kind); err != nil {
			return nil, err
		}
	}
	timeout := time.NewTimer(min(q.Wait, jobs.MaxWait))
	defer timeout.Stop()
	for {
		ready := t.readySignal(interest{q.Kind, q.Owner})
		now := t.cfg.Now()
		others := t.recordOffer(workerKey{q.Kind, q.Owner, q.Worker}, offer{now, q.Has, q.Unconfined})
		var err error
		if q.Kinds, err = t.kindsFor(ctx, &q); err != nil {
			return nil, err
		}
		if err := t.excludePaused(ctx, &q); err != nil {
			return nil, err
		}
		hasSkipped := t.cfg.Workers.IsQuarantined(q.Worker)
		if hasSkipped {
			q.Kinds = []string{}
		}
		choice := chooser{tasks: t, worker: q.Worker, now: now, hasOthers: others}
		l, err := t.cfg.Store.LeaseTask(ctx, q, func(id jobs.ID, j *jobs.Task) bool {
			skip := choice.prefersOther(ctx, id, j) || t.cfg.Store.AwaitsRoom(id) || !t.mayLease(id) || !t.acquireClaims(ctx, jobs.Claim{ID: id, Attempt: j.Attempt + 1})[0]
			hasSkipped = hasSkipped || skip
			return skip
		})
		if err != nil || l != nil || q.Wait <= 0 {
			return l, err
		}
		var poll <-chan time.Time
		if hasSkipped { // nothing signals that a skipped job has become available
			poll = time.After(stepInterval)
		}
		select {
		case <-ready:
		case <-poll:
		case <-timeout.C:
			return nil, nil
		case <-t.stopping:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// LeaseMany leases up to q.Max program jobs in one commit, waiting up to q.Wait for the first. Each lease
// has the job's action.
func (t *Tasks) LeaseMany(ctx context.Context, q jobs.LeaseQuery) (leases []jobs.TaskLease, err error) {
	for len(leases) < max(q.Max, 1) {
		l, err := t.Lease(ctx, q)
		if l == nil {
			if len(leases) > 0 {
				err = nil
			}
			return leases, err
		}
		leases, q.Wait = append(leases, *l), 0
	}
	return leases, nil
}

// LeaseJob leases one job to the job's submitter: a "workmanager run" that executes the job itself.
func (t *Tasks) LeaseJob(ctx context.Context, id jobs.ID, worker string, ttl time.Duration) (jobs.Outcome, error) {
	v, err := t.cfg.Commit.Job(ctx, id)
	if err == nil {
		err = checkOwner(ctx, &v.Job)
	}
	if err != nil {
		return jobs.Outcome{}, err
	}
	own := []jobs.Order{{ID: id, Action: jobs.Action{Kind: v.Kind}, Worker: worker, TTL: clampTTL(ttl)}}
	if t.hasFailedAndMustWait(ctx, worker, &v) {
		own[0].TTL = 0
	}
	if err := t.limitOwnLeases(ctx, own); err != nil {
		return jobs.Outcome{}, err
	}
	return t.cfg.Store.LeaseJob(ctx, id, worker, own[0].TTL)
}

// Leased returns the job of a ticket, the signed token of a lease. See web.Tasks.
func (t *Tasks) Leased(ctx context.Context, ticket string) (jobs.TaskLease, error) {
	if _, err := t.checkTicket(ctx, ticket); err != nil {
		return jobs.TaskLease{}, err
	}
	l, err := t.cfg.Store.LeasedTask(ctx, ticket)
	if err == nil {
		err = t.attachProgram(ctx, &l)
	}
	return l, err
}

// File opens a file of a leased job or of its registered program. See web.Tasks.
func (t *Tasks) File(ctx context.Context, ticket string, sum jobs.Value) (jobs.File, error) {
	if _, err := t.checkTicket(ctx, ticket); err != nil {
		return jobs.File{}, err
	}
	f, err := t.cfg.Store.LeasedFile(ctx, ticket, sum)
	if jobs.CodeOf(err) == jobs.CodeNotFound && jobs.Enrolled(ctx) {
		return t.programFile(ctx, ticket, sum)
	}
	return f, err
}

// Renew extends a lease. See web.Tasks.
func (t *Tasks) Renew(ctx context.Context, ticket string, ttl time.Duration, done float64) (jobs.TaskLease, error) {
	if _, err := t.checkTicket(ctx, ticket); err != nil {
		return jobs.TaskLease{}, err
	}
	l, err := t.cfg.Store.RenewTask(ctx, ticket, clampTTL(ttl), done)
	if err == nil {
		t.recordRenewal(l.Task.Worker)
	}
	return l, err
}

// Report commits outputs, failures and releases, and returns one outcome per report. See web.Tasks.
func (t *Tasks) Report(ctx context.Context, reports []jobs.TaskReport) ([]jobs.Outcome, error) {
	out := make([]jobs.Outcome, len(reports))
	valid, ids, ack := make([]jobs.TaskReport, 0, len(reports)), make([]jobs.ID, 0, len(reports)), jobs.AckLocal
	for i, r := range reports {
		id, err := t.checkTicket(ctx, r.Ticket)
		if d, ok := r.Output.(jobs.Delivered); ok && t.cfg.Inbox == "" && (d.Size <= t.cfg.Max || jobs.Enrolled(ctx)) {
			err = jobs.Invalid("body", "delivered", "value_error.const", "a shared node accepts a delivered output only from the job's owner, and only above --max-input-bytes; send the output itself")
		}
		if out[i].Err = err; err != nil {
			continue
		}
		if valid, ids = append(valid, r), append(ids, id); r.Output != nil || r.Error != "" {
			ack = jobs.AckDefault
		}
	}
	committed, err := t.cfg.Commit.Write(ctx, ids, ack, func() ([]jobs.Outcome, error) { return t.cfg.Store.Report(ctx, valid) })
	if err != nil {
		return nil, err
	}
	t.recordOutcomes(committed)
	for i := range out {
		if out[i].Err == nil {
			out[i], committed = committed[0], committed[1:]
		}
	}
	return out, nil
}
