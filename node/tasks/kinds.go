package tasks

import (
	"context"

	"workmanager/jobs"
)

// Kinds returns how many jobs and workers each kind has.
func (t *Tasks) Kinds(ctx context.Context) ([]jobs.KindCount, error) {
	kinds := t.cfg.Store.Kinds()
	if len(kinds) == 0 {
		return nil, nil
	}
	leased, err := t.cfg.Store.LeasedKinds(ctx)
	if err != nil {
		return nil, err
	}
	programs, err := t.Programs(ctx)
	if err != nil {
		return nil, err
	}
	live, err := t.cfg.Store.LiveRuns(ctx, jobs.Filter{})
	if err != nil {
		return nil, err
	}
	offers := t.allOffers()
	for i := range kinds {
		k := &kinds[i]
		k.Leased = min(leased[k.Kind], k.Queued)
		k.Queued -= k.Leased
		for _, r := range live {
			if r.Kind == k.Kind {
				k.Queued, k.Workers, k.Growing = k.Queued+r.Unsubmitted, k.Workers+len(r.Workers), k.Growing || r.Growing
			}
		}
		p := programs.Find(k.Kind)
		if p != nil {
			k.Program = p.Kind()
		}
		for a := range offers {
			if a.accepts(k.Kind, a.owner, p != nil) && !t.cfg.Workers.IsQuarantined(a.worker) {
				k.Workers++
			}
		}
	}
	return kinds, nil
}
