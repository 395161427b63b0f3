package browse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/service/hashjobs"
	"workmanager/web/api"
)

// maxDryRunJobs bounds the jobs that a dry run reads, because the client waits for the response.
const maxDryRunJobs = 10_000

// refusal returns why an action would not change a job, or nil. The commit may refuse a job for further reasons.
func refusal(do string, v *jobs.View) error {
	switch {
	case do == api.DoPurge && v.Purged:
		return fmt.Errorf("job %s is already purged", v.ID)
	case do == api.DoCancel && v.Ended():
		return errEnded(&v.Job)
	case do != api.DoRetry:
		return nil
	}
	if _, reopens := v.Retry(v.DoneAt); !reopens {
		return cmp.Or(hashjobs.RetryError(v.Job), fmt.Errorf("job %s has not failed since its last retry", v.ID))
	}
	if v.Task != nil && v.Task.IsLocalOnly() {
		return jobs.ErrLocalOnly(v.ID)
	}
	return nil
}

var errAlreadyCancelled = errors.New("already cancelled")

func errEnded(j *jobs.Job) error {
	if j.Rank == jobs.Cancelled {
		return fmt.Errorf("job %s is %w", j.ID, errAlreadyCancelled)
	}
	return fmt.Errorf("job %s has already %s", j.ID, j.Rank)
}

// countChanges returns how many jobs an action would change. It reads the jobs only if the answer does not follow from
// the state that q selects.
func (b *Browser) countChanges(ctx context.Context, a *action, ids []jobs.ID, q jobs.ListQuery) (int64, error) {
	if q.Filter == nil {
		return b.countChangesByID(ctx, a, ids)
	}
	areOpen := q.State == jobs.StateOpen || q.State == jobs.StateQueued || q.State == jobs.StateLeased
	switch a.Do {
	case api.DoCancel:
		if !areOpen {
			return 0, nil
		}
	case api.DoReschedule:
		if a.from != jobs.WaitScheduled && time.Until(a.runAt) > jobs.MaxRetryDelay {
			return 0, nil
		}
		if a.from == jobs.WaitSnoozed { // some may wait for an answer, children or a sleep
			return b.countByReading(ctx, a, q, maxDryRunJobs)
		}
	case api.DoPurge:
		if !areOpen {
			return b.countPurges(ctx, a, q)
		}
	case api.DoRetry:
		if q.State != jobs.StateFailed {
			return 0, nil
		}
		return b.countByReading(ctx, a, q, maxDryRunJobs)
	}
	return a.Jobs, nil
}

// countByReading returns how many of the jobs that match q an action would change. It stops after reading
// limit jobs, and assumes that the rest would change.
func (b *Browser) countByReading(ctx context.Context, a *action, q jobs.ListQuery, limit int64) (int64, error) {
	total := a.Jobs
	var examined, changeable int64
	for examined < min(total, limit) {
		page, err := b.Queue.Jobs(ctx, q)
		if err != nil {
			return 0, err
		}
		examined += int64(len(page.Jobs))
		views := slices.DeleteFunc(page.Jobs, func(v jobs.View) bool { return v.Purged })
		n, err := b.countChangeable(ctx, a, views)
		if err != nil {
			return 0, err
		}
		changeable += n
		if !page.More {
			return min(changeable, total), nil
		}
		q.After = page.Cursor
	}
	return min(changeable+max(total-examined, 0), total), nil
}

// countPurges returns how many of the jobs that match q, which may have ended, a purge would change.
func (b *Browser) countPurges(ctx context.Context, a *action, q jobs.ListQuery) (n int64, err error) {
	// A purge deletes a job's task, so a purged job can match only a filter that needs no task, like those that
	// match hash jobs.
	n = a.Jobs
	if q.Filter.Chains() {
		n, err = b.Store.Browser.CountUnpurged(ctx, *q.Filter, q.State)
	}
	if err != nil || !a.sparesChildren() {
		return n, err
	}

	needed, err := b.Store.Steps.CountNeeded(ctx, *q.Filter, q.State)
	if needed > 0 {
		a.Why = "an ended child stays while its parent may run again; a purge of the parent erases both"
	}
	return max(n-needed, 0), err
}

func (b *Browser) countChangesByID(ctx context.Context, a *action, ids []jobs.ID) (int64, error) {
	views, err := b.existingJobs(ctx, ids)
	if err != nil {
		return 0, err
	}

	views = slices.DeleteFunc(views, func(v jobs.View) bool { return a.checkState(&v) != nil })
	return b.countChangeable(ctx, a, views)
}

// countChangeable counts the jobs that an action would change. It sets a.Why to the first refusal of a reschedule, or
// of a purge that spares a child.
func (b *Browser) countChangeable(ctx context.Context, a *action, views []jobs.View) (n int64, err error) {
	for i := range views {
		v := &views[i]
		if refusal(a.Do, v) != nil {
			continue
		}
		if why := b.checkNeeded(ctx, a, v); why != nil {
			a.Why = cmp.Or(a.Why, why.Error())
			continue
		}
		if a.Do == api.DoReschedule {
			if why := store.CheckReschedule(&v.Job, cmp.Or(v.Task, new(jobs.Task)), time.Until(a.runAt)); why != nil {
				a.Why = cmp.Or(a.Why, why.Error())
				continue
			}
		}
		if a.redo != "" && b.Tasks.Steps.CheckRedo(ctx, &v.Job, a.redo) != nil {
			continue
		}

		lacksInputs := false
		if a.Do == api.DoRetry && v.Kind != "" {
			if lacksInputs, err = b.Store.Blobs.LacksRetryInputs(ctx, &v.Job); err != nil {
				return 0, err
			}
		}
		if !lacksInputs {
			n++
		}
	}
	return n, nil
}
