package tasks

import (
	"context"
	"errors"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// SetPause stops or resumes the leasing of a kind (the name by which workers ask for jobs), or of all jobs
// if p.Kind is empty. SetPause returns the active pauses, and is idempotent.
func (t *Tasks) SetPause(ctx context.Context, p jobs.Pause, on bool) (jobs.Pauses, error) {
	t.programsMu.Lock()
	defer t.programsMu.Unlock()
	all, err := t.cfg.Store.Pauses(ctx)
	var over []jobs.ID
	for _, old := range all {
		if old.Kind == p.Kind || !on && p.Kind == "" {
			over = append(over, old.ID)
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

// withdraw cancels pauses or registered programs (commands that an operator has stored for a kind). Both are stored
// and replicated as jobs. The result tells whether the last cancellation is on both nodes' disks.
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

func (t *Tasks) excludePaused(ctx context.Context, q *jobs.LeaseQuery) error {
	pauses, err := t.cfg.Store.Pauses(ctx)
	if len(pauses) == 0 {
		return err
	}
	t.listKinds(q)
	q.Kinds = slices.DeleteFunc(q.Kinds, func(kind string) bool { return pauses.Of(kind) != nil })
	return nil
}

// listKinds sets q.Kinds, if it is nil, to the kinds that match q and have open jobs.
func (t *Tasks) listKinds(q *jobs.LeaseQuery) {
	if q.Kinds == nil {
		q.Kinds = t.cfg.Store.OpenKinds(q.Kind)
	}
}
