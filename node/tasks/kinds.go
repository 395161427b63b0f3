package tasks

import (
	"context"
	"maps"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// maxWorkerNames bounds KindCount.WorkerNames.
const maxWorkerNames = 100

// Kinds returns how many jobs and workers each kind has. The kinds that have workers but no jobs come last.
func (t *Tasks) Kinds(ctx context.Context) ([]jobs.KindCount, error) {
	kinds := t.cfg.Store.Kinds()
	offers := t.allOffers()
	kinds = append(kinds, kindsWithoutJobs(kinds, offers)...)
	if len(kinds) == 0 {
		return nil, nil
	}
	c, err := t.newCensus(ctx, offers)
	if err != nil {
		return nil, err
	}
	leased, err := t.cfg.Store.LeasedKinds(ctx)
	if err != nil {
		return nil, err
	}
	for i := range kinds {
		k := &kinds[i]
		k.Leased = min(leased[k.Kind], k.Queued)
		k.Queued -= k.Leased
		k.Delayed = min(k.Delayed, k.Queued)
		for _, r := range c.live {
			if r.Kind == k.Kind {
				k.Queued += r.Unsubmitted
				k.Growing = k.Growing || r.Growing
			}
		}
		if p := c.programs.Find(k.Kind); p != nil {
			k.Program = p.Kind()
		}
		k.Limit = c.Limits.Of(k.Kind)
		s, err := c.Service(ctx, Waiting{Kind: k.Kind, Due: k.Queued - k.Delayed, NotDue: k.Leased + k.Delayed})
		if err != nil {
			return nil, err
		}
		k.Workers, k.Unserved = len(s.Workers), s.Unserved
		k.WorkerNames = s.Workers[:min(len(s.Workers), maxWorkerNames)]
	}
	return kinds, nil
}

// kindsWithoutJobs returns an empty count for each kind that a worker asks for and that is not in known.
func kindsWithoutJobs(known []jobs.KindCount, offers map[workerKey]offer) []jobs.KindCount {
	offered := map[string]bool{}
	for a := range offers {
		if a.kind != "" && !jobs.Reserved(a.kind) {
			offered[a.kind] = true
		}
	}
	for _, k := range known {
		delete(offered, k.Kind)
	}
	var counts []jobs.KindCount
	for _, kind := range slices.Sorted(maps.Keys(offered)) {
		counts = append(counts, jobs.KindCount{Kind: kind})
	}
	return counts
}

// Census is a snapshot of the workers of both nodes, and of what they are running.
type Census struct {
	Running []store.RunningAttempt
	Limits  jobs.KindLimits

	tasks    *Tasks
	offers   map[workerKey]offer
	programs jobs.Programs
	live     []jobs.LiveRun
}

// Census takes a snapshot of the workers.
func (t *Tasks) Census(ctx context.Context) (*Census, error) { return t.newCensus(ctx, t.allOffers()) }

func (t *Tasks) newCensus(ctx context.Context, offers map[workerKey]offer) (c *Census, err error) {
	c = &Census{tasks: t, offers: offers}
	if c.Running, err = t.cfg.Store.RunningAttempts(ctx); err != nil {
		return nil, err
	}
	if c.programs, err = t.Programs(ctx); err != nil {
		return nil, err
	}
	if c.Limits, err = t.cfg.Store.Limits(ctx); err != nil {
		return nil, err
	}
	c.live, err = t.cfg.Store.LiveRuns(ctx, jobs.Filter{})
	return c, err
}
