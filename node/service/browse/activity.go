package browse

import (
	"context"
	"math"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// Activity describes the caller's jobs of a kind that ended within the last span, in periods of length step. It also
// lists the next delayed jobs. It reads only stored jobs, so both nodes give the same figures, also after a restart.
func (b *Browser) Activity(ctx context.Context, kind string, span, step time.Duration) (api.KindActivity, error) {
	f, _ := rights.Restrict(ctx, jobs.Filter{Kind: kind}) // without an owner, the filter is always visible to the caller
	since := b.Store.TaskTable.Now().UTC().Truncate(step).Add(step - span)
	a := api.KindActivity{StepSeconds: int(step.Seconds())}

	var total period
	steps := make([]period, span/step)
	stepAt := func(at time.Time) *period {
		return &steps[min(int(at.Sub(since)/step), len(steps)-1)] // the peer's clock may be ahead
	}
	addFailedAttempts := func(t *jobs.Task, weight int64) {
		for _, try := range t.Tries {
			if try.Error != "" && !try.End().Before(since) {
				stepAt(try.End()).failedAttempts += weight
				total.failedAttempts += weight
			}
		}
	}
	for _, state := range []jobs.State{jobs.StateCompleted, jobs.StateFailed, jobs.StateCancelled} {
		err := b.Store.Browser.RecentEnds(ctx, f, state, since, func(e store.End) {
			stepAt(e.DoneAt).add(state, &e)
			total.add(state, &e)
			addFailedAttempts(&e.Task, e.Weight)
			a.Sampled = a.Sampled || e.Weight > 1
		})
		if err != nil {
			return a, err
		}
	}
	err := b.Store.Browser.OpenAttempted(ctx, f, func(t *jobs.Task) { addFailedAttempts(t, 1) })
	if err != nil {
		return a, err
	}
	a.Total = total.describe(since)
	for i := range steps {
		a.Steps = append(a.Steps, steps[i].describe(since.Add(time.Duration(i)*step)))
	}

	if a.Scheduled, err = b.nextDelayed(ctx, f, jobs.Scheduled); err != nil {
		return a, err
	}
	if a.Retrying, err = b.nextDelayed(ctx, f, jobs.Paused); err != nil {
		return a, err
	}
	a.Held, err = b.nextDelayed(ctx, f, jobs.Held)
	return a, err
}

func (b *Browser) nextDelayed(ctx context.Context, f jobs.Filter, phase jobs.Phase) ([]api.DelayedJob, error) {
	next := []api.DelayedJob{}
	if b.Store.TaskTable.Kind(f.Kind).Delayed == 0 {
		return next, nil
	}

	var ids []jobs.ID
	add := func(id jobs.ID, t *jobs.Task) {
		j := api.DelayedJob{ID: id.String(), Name: t.Name, Group: t.Group.Key, RunAt: t.Due.UTC()}
		if n := len(t.Tries); n > 0 && !t.Snoozed {
			j.Error = t.Tries[n-1].Error
		}
		next = append(next, j)
		ids = append(ids, id)
	}

	var err error
	if phase == jobs.Held {
		err = b.Store.TaskTable.FirstHeld(ctx, f.Kind, f.Owner, api.MaxDelayedJobs, add)
	} else {
		err = b.Store.Browser.NextDelayed(ctx, f, phase, api.MaxDelayedJobs, add)
	}
	if err != nil {
		return nil, err
	}

	previews, err := b.Previews(ctx, ids)
	for i, id := range ids {
		if next[i].Name == "" {
			next[i].Preview = previews[id]
		}
	}
	return next, err
}

// period collects the jobs that ended in a period.
type period struct {
	completed, failed int64
	failedAttempts    int64
	waits, durations  []float64 // seconds, for the completed jobs
}

func (p *period) add(state jobs.State, e *store.End) {
	if state == jobs.StateFailed {
		p.failed += e.Weight
	}
	if state != jobs.StateCompleted {
		return
	}
	p.completed += e.Weight
	tries := e.Task.Tries
	if len(tries) == 0 {
		return
	}
	p.durations = append(p.durations, tries[len(tries)-1].Secs)
	if len(tries) < jobs.MaxTries { // otherwise the first attempt may have been dropped
		p.waits = append(p.waits, waitBefore(tries[0].At, e).Round(time.Millisecond).Seconds())
	}
}

// waitBefore returns how long a job had been due when an attempt began.
func waitBefore(start time.Time, e *store.End) time.Duration {
	wait := max(start.Sub(e.CreatedAt), 0)
	for _, due := range []time.Time{e.Task.RunAt, e.Task.ReadyAt} {
		if !due.IsZero() && !due.After(start) {
			wait = min(wait, start.Sub(due))
		}
	}
	return wait
}

func (p *period) describe(at time.Time) api.Period {
	return api.Period{At: at, Completed: p.completed, Failed: p.failed, FailedAttempts: p.failedAttempts, Wait: quantiles(p.waits), Duration: quantiles(p.durations)}
}

// quantiles sorts values and uses the nearest-rank method.
func quantiles(values []float64) *api.Quantiles {
	if len(values) == 0 {
		return nil
	}
	slices.Sort(values)
	at := func(percent float64) float64 {
		return values[int(math.Ceil(percent*float64(len(values))/100))-1]
	}
	return &api.Quantiles{Median: at(50), P95: at(95)}
}
