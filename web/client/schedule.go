package client

import (
	"context"
	"fmt"
	"iter"
	"net/url"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Only the route of a kind may carry a job's schedule. On the other routes, a node of an earlier
// release would ignore the schedule and run the job at once.

func (t *Task) hasSchedule() bool {
	return t.Delay != 0 || !t.RunAt.IsZero() || t.MaxBackoff != 0
}

// scheduleError returns the refusal of a schedule in combination with what.
func scheduleError(what string) error {
	return jobs.Errorf(jobs.CodeInvalid, "Delay, RunAt and MaxBackoff cannot be used with %s", what)
}

// refuseSchedules returns batch up to the first task with a schedule, for which it calls fail.
func refuseSchedules(batch iter.Seq[Submission], fail context.CancelCauseFunc) iter.Seq[Submission] {
	return func(yield func(Submission) bool) {
		for s := range batch {
			if s.Task != nil && s.Task.hasSchedule() {
				fail(scheduleError("Batch; use Submit"))
				return
			}
			if !yield(s) {
				return
			}
		}
	}
}

// submitScheduled completes and sends r, the submission of a task with a schedule.
func (c *Client) submitScheduled(ctx context.Context, t Task, r request) (api.Job, error) {
	if len(t.Env) > 0 || t.Program != "" || len(t.Files) > 0 {
		return api.Job{}, scheduleError("Env, Program or Files; pass the data as input or arguments")
	}
	if err := jobs.CheckKind("body", t.Kind); err != nil {
		return api.Job{}, err
	}
	r.path = kindPath(t.Kind, "jobs")
	t.addToQuery(r.query)
	t.addGroupToQuery(r.query)
	r.query.Del("kind")
	setStart(r.query, t.Delay, t.RunAt)
	if t.MaxBackoff != 0 {
		r.query.Set("max_backoff", t.MaxBackoff.String())
	}
	job, err := body[api.Job](ctx, c, r)
	if isMissingRoute(err) {
		err = fmt.Errorf("submit a job with a delay or a maximum backoff: %w", ErrOldNode)
	}
	return job, err
}

func setStart(q url.Values, delay time.Duration, runAt time.Time) {
	if delay != 0 {
		q.Set("delay", delay.String())
	}
	if !runAt.IsZero() {
		q.Set("run_at", runAt.UTC().Format(time.RFC3339Nano))
	}
}

func kindPath(kind, resource string) string {
	return "/v1/kinds/" + url.PathEscape(kind) + "/" + resource
}

// readSchedule copies a job's start time, and its reason for waiting, to t.
func readSchedule(t *jobs.Task, j *api.Job) {
	if j.Delayed == api.DelayedHeld {
		t.Phase = jobs.Held
	}
	if j.RunAt == nil {
		return
	}
	switch j.Delayed {
	case "", api.DelayedHeld:
		t.RunAt = *j.RunAt
	case "scheduled":
		t.Phase, t.Due = jobs.Scheduled, *j.RunAt
		t.RunAt = t.Due
	default:
		t.Phase, t.Due = jobs.Paused, *j.RunAt
		t.Snoozed = j.Delayed == "snoozed"
	}
}
