package status

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// explainHeld describes what a held job waits for.
func (r *Reader) explainHeld(ctx context.Context, v *jobs.View, e *api.Explanation) error {
	group := v.Task.Group.Key
	b, err := r.store.TaskTable.Blocker(ctx, v.Owner, group)
	if err != nil {
		return err
	}
	t, found, err := r.store.TaskTable.Task(ctx, b.Job)
	if !found || b.Job == v.ID { // the group has advanced since v was read
		e.Text = fmt.Sprintf("Next in group %s.", group)
		return err
	}

	var state string
	switch left := formatEstimate(t.Due.Sub(r.cfg.Now()).Seconds()); {
	case t.Phase == jobs.Leased:
		state = "is running"
	case t.Phase == jobs.Paused && t.Snoozed:
		state = "is snoozed for " + left
	case t.Phase == jobs.Paused:
		state = "retries in " + left
	case t.Phase == jobs.Scheduled:
		state = "starts in " + left
	default:
		state = "is queued"
	}

	if b.Parallel == 0 {
		e.Text = fmt.Sprintf("Waiting for job %s of group %s, which %s.", b.Job, group, state)
	} else {
		count := jobs.Plural(b.Parallel, "parallel job")
		if b.Parallel == store.MaxParallelCount {
			count = "at least " + count
		}
		e.Text = fmt.Sprintf("Waiting for %s of group %s.", count, group)
		addReason(e, "The oldest is job %s, which %s.", b.Job, state)
	}

	if t.Phase == jobs.Ready {
		addReason(e, "To see why that job waits, run 'workmanager job explain %s'.", b.Job)
	}
	return nil
}
