package tasks

import (
	"cmp"
	"context"
	"time"

	"workmanager/jobs"
)

// Backlog returns the work for enrolled workers, by kind.
func (t *Tasks) Backlog(ctx context.Context) (out []jobs.ProgramBacklog, err error) {
	all, err := t.Programs(ctx)
	if err != nil || !t.cfg.Store.HasProgramJobs() {
		return nil, err
	}
	pauses, err := t.cfg.Store.Pauses(ctx)
	if err != nil {
		return nil, err
	}
	limits, err := t.Limits(ctx)
	if err != nil {
		return nil, err
	}
	running, err := t.cfg.Store.Running(ctx)
	if err != nil {
		return nil, err
	}
	for _, k := range t.cfg.Store.Kinds() {
		b := jobs.ProgramBacklog{Kind: k.Kind, Measured: k.Seconds > 0, Ended: k.Completed + k.Failed + k.Cancelled, Running: running[k.Kind]}
		b.Limit = limits.Of(k.Kind)
		p := all.Find(k.Kind)
		if p != nil && pauses.Of(k.Kind) == nil {
			if b.Queued, err = t.cfg.Store.QueuedOf(ctx, k.Kind, k.Queued-k.Delayed-int64(len(b.Running))); err != nil {
				return nil, err
			}
		} else if p = cmp.Or(p, new(jobs.Program)); len(b.Running) == 0 { // leased jobs of a paused or removed program still count
			continue
		}
		b.Run = cmp.Or(time.Duration(k.Seconds*float64(time.Second)), p.Expect, jobs.DefaultExpect)
		for i := range b.Queued {
			b.Queued[i].Needs = p.NeedsOf(b.Queued[i].Needs)
		}
		for i := range b.Running {
			b.Running[i].Needs = p.NeedsOf(b.Running[i].Needs)
		}
		out = append(out, b)
	}
	return out, nil
}
