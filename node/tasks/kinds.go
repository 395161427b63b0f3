package tasks

import (
	"cmp"
	"context"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

const (
	// maxWorkerNames bounds KindCount.WorkerNames.
	maxWorkerNames = 100
	// maxIdleKinds bounds the listed kinds that have workers but no jobs, by the owner that the workers serve.
	maxIdleKinds jobs.Quota = 1000
)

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
		for _, r := range c.live[k.Kind] {
			k.Queued += r.Unsubmitted
			k.Growing = k.Growing || r.Growing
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
	isListed := map[string]bool{}
	for _, k := range known {
		isListed[k.Kind] = true
	}
	var idle []workerKey
	for a := range offers {
		if a.kind != "" && !jobs.Reserved(a.kind) && !isListed[a.kind] {
			idle = append(idle, a)
		}
	}
	slices.SortFunc(idle, func(a, b workerKey) int { return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.owner, b.owner)) })
	var counts []jobs.KindCount
	var usage jobs.QuotaUsage
	for _, a := range idle {
		if !isListed[a.kind] && usage.Acquire(maxIdleKinds, a.owner) {
			isListed[a.kind] = true
			counts = append(counts, jobs.KindCount{Kind: a.kind})
		}
	}
	return counts
}

// Census is a snapshot of the workers of both nodes, and of what they are running. It is not safe for concurrent use.
type Census struct {
	Running []store.RunningAttempt
	Limits  jobs.KindLimits

	tasks    *Tasks
	programs jobs.Programs

	// These are by kind, so that the cost for one kind does not depend on the others.
	offers  map[string][]keyedOffer // under "", those for any kind
	running map[string][]store.RunningAttempt
	live    map[string][]jobs.LiveRun
	open    map[string]map[string]int64 // then by owner; nil until needed
}

type keyedOffer struct {
	workerKey
	offer
}

// Census takes a snapshot of the workers.
func (t *Tasks) Census(ctx context.Context) (*Census, error) { return t.newCensus(ctx, t.allOffers()) }

func (t *Tasks) newCensus(ctx context.Context, offers map[workerKey]offer) (c *Census, err error) {
	c = &Census{tasks: t, offers: map[string][]keyedOffer{}, running: map[string][]store.RunningAttempt{}, live: map[string][]jobs.LiveRun{}}
	for a, o := range offers {
		c.offers[a.kind] = append(c.offers[a.kind], keyedOffer{a, o})
	}
	if c.Running, err = t.cfg.Store.RunningAttempts(ctx); err != nil {
		return nil, err
	}
	for _, a := range c.Running {
		c.running[a.Kind] = append(c.running[a.Kind], a)
	}
	if c.programs, err = t.Programs(ctx); err != nil {
		return nil, err
	}
	if c.Limits, err = t.cfg.Store.Limits(ctx); err != nil {
		return nil, err
	}
	live, err := t.cfg.Store.LiveRuns(ctx, jobs.Filter{})
	for _, r := range live {
		c.live[r.Kind] = append(c.live[r.Kind], r)
	}
	return c, err
}
