package tasks

import (
	"context"
	"crypto/rand"

	"workmanager/jobs"
)

// Limits returns the limits in effect.
func (t *Tasks) Limits(ctx context.Context) (jobs.KindLimits, error) {
	return t.cfg.Store.Limits(ctx)
}

// SetLimit replaces the limit of l.Kind. A limit without concurrency and rate clears it. That is stored
// too, so that it wins over an earlier limit that the peer accepted during a partition.
func (t *Tasks) SetLimit(ctx context.Context, l jobs.KindLimit) (jobs.Durability, error) {
	if err := l.Check("body"); err != nil {
		return jobs.Durability{}, err
	}
	t.programsMu.Lock()
	defer t.programsMu.Unlock()
	stored, err := t.cfg.Store.StoredLimits(ctx)
	if err != nil {
		return jobs.Durability{}, err
	}
	var superseded []jobs.ID
	for _, old := range stored {
		if old.Kind == l.Kind && old.ID != l.ID {
			superseded = append(superseded, old.ID)
		}
	}
	if n := len(jobs.ResolveLimits(stored)); n >= jobs.MaxKindLimits && len(superseded) == 0 && !l.IsZero() {
		return jobs.Durability{}, jobs.Errorf(jobs.CodeConflict, "%d kinds have a limit, which is the maximum: clear some", n)
	}
	if l.ID == (jobs.ID{}) {
		l.ID, err = jobs.NewID(t.cfg.Now(), rand.Reader)
		if err != nil {
			return jobs.Durability{}, err
		}
	}
	out, err := t.Submit(ctx, []jobs.Order{l.Order()}, jobs.AckDefault)
	if err != nil {
		return jobs.Durability{}, err
	}
	if out[0].Err != nil || len(superseded) == 0 {
		return out[0].Durability, out[0].Err
	}
	return t.withdraw(ctx, superseded)
}
