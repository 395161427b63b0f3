package status

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// explainHeld describes what a held job waits for.
func (r *Reader) explainHeld(ctx context.Context, v *jobs.View) (string, error) {
	group := v.Task.Group.Key
	b, err := r.store.Blocker(ctx, v.Owner, group)
	switch {
	case err != nil:
		return "", err
	case b.Parallel == store.MaxParallelCount:
		return fmt.Sprintf("Waiting for at least %s of group %s.", jobs.Plural(b.Parallel, "parallel job"), group), nil
	case b.Parallel > 0:
		return fmt.Sprintf("Waiting for %s of group %s.", jobs.Plural(b.Parallel, "parallel job"), group), nil
	}
	t, found, err := r.store.Task(ctx, b.Job)
	if !found || b.Job == v.ID { // the group has advanced since v was read
		return fmt.Sprintf("Next in group %s.", group), err
	}
	var state string
	switch left := formatEstimate(t.Due.Sub(r.cfg.Now()).Seconds()); {
	case t.Phase == jobs.Leased:
		state = "is running"
	case t.Phase == jobs.Paused && t.Snoozed:
		state = "is snoozed for " + left
	case t.Phase == jobs.Paused:
		state = "retries in " + left
	default:
		state = "is queued"
	}
	return fmt.Sprintf("Waiting for job %s of group %s, which %s.", b.Job, group, state), nil
}
