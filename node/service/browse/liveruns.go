package browse

import (
	"cmp"
	"context"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// Heartbeat records the progress of a "workmanager run" process, and returns whether the run is paused or
// cancelled. A run is live while heartbeats arrive, and may have inputs not yet submitted as jobs.
func (b *Browser) Heartbeat(ctx context.Context, v jobs.Invocation) (api.RunControl, error) {
	v, rows, err := b.Tasks.Runs.Heartbeat(ctx, v)
	if err != nil {
		return api.RunControl{}, err
	}
	if v.Ended && v.Cancelled && rows.Queued > 0 {
		if err := b.cancelRemainingJobs(ctx, &v); err != nil {
			return api.RunControl{}, err
		}
	}
	pauses, err := b.Store.Registry.Pauses(ctx)
	return api.RunControl{Cancelled: v.Cancelled, Paused: pauses.Of(v.Kind) != nil, CancelledJobs: rows.Cancelled, Logs: b.relay.request(v.Owner, v.Run)}, err
}

// cancelRemainingJobs cancels the jobs that an invocation (a "workmanager run" process) submitted before it noticed that
// it was cancelled. It does nothing if a later invocation has resumed the run.
func (b *Browser) cancelRemainingJobs(ctx context.Context, v *jobs.Invocation) error {
	f := jobs.Filter{Owner: v.Owner, Run: v.Run, Exhaustive: true}
	if live, err := b.Store.Browser.LiveRuns(ctx, f); err != nil || len(live) > 0 {
		return err
	}
	q := jobs.ListQuery{State: jobs.StateOpen, Limit: actionPageSize, Filter: &f}
	return b.eachPageToCancel(ctx, q, func(page []jobs.View) error {
		var ids []jobs.ID
		for _, j := range page {
			// f also matches runs named RUN~SUFFIX, and the jobs of all owners if v.Owner is "".
			if j.Owner == v.Owner && j.Task != nil && j.Task.Tags.Run == v.Run {
				ids = append(ids, j.ID)
			}
		}
		if len(ids) == 0 {
			return nil
		}
		_, err := b.Queue.Cancel(ctx, ids, false, jobs.AckDefault)
		return err
	})
}

// addUnsubmitted adds each live run's unsubmitted inputs to the groups for which isIn is true.
// A group has the job counts for one key, such as the name of a run.
func addUnsubmitted(groups []store.Group, live []jobs.LiveRun, isIn func(*jobs.LiveRun, *store.Group) bool) {
	for i := range groups {
		for k := range live {
			if isIn(&live[k], &groups[i]) {
				groups[i].AddUnsubmitted(&live[k])
			}
		}
	}
}

func isRun(r *jobs.LiveRun, g *store.Group) bool { return r.Run == g.Key && r.Owner == g.Owner }

// withLiveRuns adds a group for each live run without a group, and sorts active runs first.
func (b *Browser) withLiveRuns(ctx context.Context, groups []store.Group, live []jobs.LiveRun) ([]store.Group, error) {
	for i := range live {
		r := &live[i]
		if slices.ContainsFunc(groups, func(g store.Group) bool { return isRun(r, &g) }) {
			continue
		}
		found, err := b.Store.Browser.Groups(ctx, jobs.Filter{Owner: r.Owner, Run: r.Run}, store.ByRun, sampleSize)
		if err != nil {
			return nil, err
		}
		g := store.Group{Key: r.Run, Owner: r.Owner, Kinds: []string{r.Kind}, BeganAt: r.FirstAt.UTC()}
		if at := slices.IndexFunc(found, func(g store.Group) bool { return isRun(r, &g) }); at >= 0 {
			g = found[at]
		}
		groups = append(groups, g)
	}
	addUnsubmitted(groups, live, isRun)
	isActive := func(g *store.Group) bool { return g.Of(jobs.StateOpen) > 0 || activeRun(g, live) != nil }
	slices.SortStableFunc(groups, func(x, y store.Group) int {
		return cmp.Or(jobs.CompareBool(isActive(&y), isActive(&x)), y.BeganAt.Compare(x.BeganAt))
	})
	return groups, nil
}

func activeRun(g *store.Group, live []jobs.LiveRun) *api.ActiveRun {
	for i := range live {
		if r := &live[i]; isRun(r, g) {
			active := &api.ActiveRun{Total: r.Total, Growing: r.Growing, Done: r.Done, Failed: r.Failed, Slots: r.Slots, Host: r.Host}
			for _, h := range r.Hosts {
				active.Hosts = append(active.Hosts, api.HostSlots(h))
			}
			return active
		}
	}
	return nil
}
