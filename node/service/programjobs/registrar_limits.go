package programjobs

import (
	"context"
	"crypto/rand"

	"workmanager/jobs"
)

// SetLimit replaces the limit of l.Kind. If l sets nothing, it clears the limit. Such an empty
// limit is stored too, so that it wins over an earlier limit that the peer accepted during a partition.
func (r *Registrar) SetLimit(ctx context.Context, l jobs.KindLimit) (jobs.Durability, error) {
	if err := l.Check("body"); err != nil {
		return jobs.Durability{}, err
	}

	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	stored, err := r.registry.StoredLimits(ctx)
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
		l.ID, err = jobs.NewID(r.now(), rand.Reader)
		if err != nil {
			return jobs.Durability{}, err
		}
	}

	out, err := r.submit(ctx, []jobs.TaskSpec{l.TaskSpec()}, jobs.AckDefault)
	if err != nil {
		return jobs.Durability{}, err
	}
	if out[0].Err != nil || len(superseded) == 0 {
		return out[0].Durability, out[0].Err
	}

	return r.withdraw(ctx, superseded)
}
