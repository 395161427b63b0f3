package programjobs

import (
	"context"
	"errors"

	"workmanager/jobs"
)

// SetPause stops or resumes the leasing of p.Kind, or of the whole queue if p.Kind is empty. Each of these pauses ends
// only by its own resume. SetPause returns the active pauses, and is idempotent.
func (r *Registrar) SetPause(ctx context.Context, p jobs.Pause, on bool) (jobs.Pauses, error) {
	if err := r.commit.Pair.Behind(); err != nil && !on { // the peer may have pauses that this node cannot withdraw
		return nil, err
	}
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	all, err := r.registry.Pauses(ctx)
	var superseded []jobs.ID
	for _, old := range all {
		if old.Kind == p.Kind {
			superseded = append(superseded, old.ID)
		}
	}
	if err == nil && on {
		_, err = r.submit(ctx, []jobs.TaskSpec{p.TaskSpec()}, jobs.AckDefault)
	}
	if err == nil && len(superseded) > 0 {
		_, err = r.withdraw(ctx, superseded)
	}
	if err = errors.Join(err, r.onPause(ctx)); err != nil {
		return nil, err
	}
	return r.registry.Pauses(ctx)
}
