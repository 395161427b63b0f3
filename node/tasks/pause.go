package tasks

import (
	"context"
	"errors"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// SetPause pauses a kind, or all, or ends that pause; without a kind it ends every pause. It
// returns those in force, and is safe to repeat.
func (t *Tasks) SetPause(ctx context.Context, p jobs.Pause, on bool) (jobs.Pauses, error) {
	t.registering.Lock()
	defer t.registering.Unlock()
	all, err := t.cfg.Store.Pauses(ctx)
	var over []jobs.ID
	for _, was := range all {
		if was.Kind == p.Kind || !on && p.Kind == "" {
			over = append(over, was.ID)
		}
	}
	if err == nil && on {
		_, err = t.Submit(ctx, []jobs.Order{p.Order()}, jobs.AckDefault)
	}
	if err == nil && len(over) > 0 {
		_, err = t.withdraw(ctx, over)
	}
	if err = errors.Join(err, t.cfg.OnPause(ctx)); err != nil {
		return nil, err
	}
	return t.cfg.Store.Pauses(ctx)
}

// withdraw ends rows that are no jobs.
func (t *Tasks) withdraw(ctx context.Context, ids []jobs.ID) (jobs.Durability, error) {
	var facts []store.Fact
	for _, id := range ids {
		facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }})
	}
	out, err := t.cfg.Commit.Write(ctx, ids, jobs.AckDefault, func() (out []jobs.Outcome, err error) {
		effects, err := t.cfg.Store.Record(ctx, facts)
		for _, e := range effects {
			out = append(out, jobs.Outcome{Job: e.Job, LSeq: e.LSeq})
		}
		return out, err
	})
	if err != nil {
		return jobs.Durability{}, err
	}
	return out[len(out)-1].Durability, nil
}

// leaveOutPaused narrows a query to the kinds that are not paused.
func (t *Tasks) leaveOutPaused(ctx context.Context, q *jobs.LeaseQuery) error {
	pauses, err := t.cfg.Store.Pauses(ctx)
	if len(pauses) == 0 {
		return err
	}
	if q.Kinds == nil {
		q.Kinds = []string{}
		for _, k := range t.cfg.Store.Kinds() {
			if k.Queued > 0 && (q.Kind == "" || q.Kind == k.Kind) {
				q.Kinds = append(q.Kinds, k.Kind)
			}
		}
	}
	q.Kinds = slices.DeleteFunc(q.Kinds, func(kind string) bool { return pauses.Of(kind) != nil })
	return nil
}

// holdPaused takes the lease from orders of paused kinds.
func (t *Tasks) holdPaused(ctx context.Context, batch []jobs.Order) error {
	pauses, err := t.cfg.Store.Pauses(ctx)
	for i := range batch {
		if pauses.Of(batch[i].Action.Kind) != nil {
			batch[i].TTL = 0
		}
	}
	return err
}
