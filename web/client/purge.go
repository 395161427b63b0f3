package client

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/client/workloop"
)

// purgeRetryTime is how long an interrupted purge is repeated without progress. It equals the default retry_for of the
// Python and JavaScript clients.
const purgeRetryTime = 30 * time.Second

// PurgeLabel cancels and erases the jobs that have a label, and returns their number. A running handler may submit more
// meanwhile, so repeat the call until it returns 0. It refuses an empty label, which in a filter would match every job.
func (c *Client) PurgeLabel(ctx context.Context, label string) (int64, error) {
	if label == "" {
		return 0, jobs.Invalid("body", "label", "value_error.missing", "is empty; give the label of the jobs to purge")
	}
	a, err := c.Act(ctx, api.ActionRequest{Do: api.DoPurge, Filter: &api.JobFilter{Label: label}}, nil)
	return a.Changed, err
}

// isLabelPurge reports whether req purges all jobs of a label. No other action is repeated, since that would also
// change the jobs that were submitted meanwhile.
func isLabelPurge(req *api.ActionRequest) bool {
	return req.Do == api.DoPurge && req.Filter != nil && slices.Equal(req.Filter.Names(), []string{"label"})
}

// isInterruption reports whether err means that an action's node has stopped, or no longer knows the action.
func isInterruption(err error) bool {
	switch jobs.CodeOf(err) {
	case jobs.CodeStopping, jobs.CodeNotFound, jobs.CodeUnavailable:
		return true
	}
	return workloop.IsOutage(err)
}

// finishPurge repeats a purge, which ended in the state a with err, for as long as it is interrupted.
func (c *Client) finishPurge(ctx context.Context, req api.ActionRequest, progress func(api.Action), a api.Action, err error) (api.Action, error) {
	expect := req.Expect
	deadline := time.Now().Add(purgeRetryTime)
	for isInterruption(err) && time.Now().Before(deadline) {
		waiting := a
		waiting.Ended, waiting.Error = false, err.Error()
		progress(waiting)
		if ctxtime.Sleep(ctx, actionInterval) != nil {
			return a, context.Cause(ctx)
		}

		if expect != nil {
			req.Expect = new(max(*expect-a.Changed, 0))
		}
		var rest api.Action
		rest, err = c.runAction(ctx, req, func(rest api.Action) { progress(addPurges(a, rest)) })
		if hasBegun := err == nil || rest.ID != ""; hasBegun {
			a = addPurges(a, rest)
		}
		if rest.Changed > 0 {
			deadline = time.Now().Add(purgeRetryTime)
		}
	}
	return a, err
}

// addPurges returns the total of an interrupted purge and its repeat. A purge erases the label, so the jobs that the
// repeat no longer finds were purged, even if that was never reported.
func addPurges(first, rest api.Action) api.Action {
	purged := max(first.Changed, first.Jobs-rest.Jobs)
	rest.Jobs += purged
	rest.Changed += purged
	rest.Runs = max(rest.Runs, first.Runs)
	rest.Unsubmitted = max(rest.Unsubmitted, first.Unsubmitted)
	return rest
}
