package store

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// Reschedule moves the start of delayed program jobs to at, by the wall clock. A zero or past time means now.
// The argument from, if set, is the reason for which the jobs are expected to be waiting; a job that no longer waits
// for that reason is refused. A refusal is in Outcome.Err. The Outcome is zero if this node has no such job that the
// caller may see.
func (s *TaskTable) Reschedule(ctx context.Context, ids []jobs.ID, from jobs.Waiting, at time.Time) ([]jobs.Outcome, error) {
	out := make([]jobs.Outcome, len(ids))
	err := s.write(ctx, len(ids), func(w *writer) error {
		clear(out)
		for i, id := range ids {
			r, exists, err := w.rows.get(id)
			if err == nil && exists && rights.Sees(ctx, r.job) {
				out[i], err = w.jobs.reschedule(r, from, at)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return out, err
}

func (w *jobWriter) reschedule(r row, from jobs.Waiting, at time.Time) (jobs.Outcome, error) {
	t, _, err := w.tasks.get(r.n)
	if err != nil {
		return jobs.Outcome{}, err
	}

	if from != "" && t.Waiting() != from {
		return jobs.Outcome{Job: r.job, Err: jobs.Errorf(jobs.CodeConflict, "job %s is no longer %s", r.job.ID, from)}, nil
	}
	delay := at.Sub(w.opt.Now())
	if refusal := CheckReschedule(&r.job, &t.Task, delay); refusal != nil {
		return jobs.Outcome{Job: r.job, Err: refusal}, nil
	}

	if !t.IsDelayed() {
		r, err = w.renumber(r)
		return jobs.Outcome{Job: r.job, LSeq: r.lseq}, err
	}

	now := w.clock.now()
	if delay <= 0 {
		at = now
	} else if t.Phase == jobs.Paused { // a retry or snooze is timed by LeaseTime, not by the wall clock
		at = now.Add(delay)
	}
	t.Task = t.Reschedule(now, at)

	// The revision must rise even for a job that never ran: between equal revisions, a merge prefers the earlier start.
	if err := w.tasks.saveAndReplicate(&t); err != nil {
		return jobs.Outcome{}, err
	}
	if err := w.replicateTasks(); err != nil { // done immediately, because the caller needs the new lseq
		return jobs.Outcome{}, err
	}

	r, _, err = w.rows.get(r.job.ID)
	return jobs.Outcome{Job: r.job, LSeq: r.lseq}, err
}

// CheckReschedule returns why a job cannot start after delay, or nil.
func CheckReschedule(j *jobs.Job, t *jobs.Task, delay time.Duration) error {
	var state string
	switch {
	case j.Rank == jobs.Failed:
		return jobs.Errorf(jobs.CodeConflict, "job %s has failed, so it cannot be rescheduled; retry it instead", j.ID)
	case j.Ended():
		state = string(jobs.StateOf(j.Rank, false))
	case j.Kind == "":
		state = "a hash job"
	case t.Phase == jobs.Leased:
		state = "running"
	case t.WaitsFor() != nil:
		return errWaits(j.ID, t.WaitsFor())
	case t.Phase == jobs.Paused && delay > jobs.MaxRetryDelay:
		return jobs.Invalid("query", "delay", "value_error.duration", "job %s waits for a retry or is snoozed, so delay or run_at can be at most 24h from now; example: delay=1h", j.ID)
	case t.IsDelayed() || delay <= 0:
		return nil
	default:
		state = "already due"
	}

	return jobs.Errorf(jobs.CodeConflict, "job %s is %s; only a scheduled, snoozed or retrying job can be rescheduled", j.ID, state)
}

// errWaits refuses to reschedule a job that waits. Its next attempt would replay its steps and begin the same wait.
func errWaits(id jobs.ID, w *jobs.WaitSummary) error {
	switch {
	case len(w.Answers) == 0:
		return jobs.Errorf(jobs.CodeConflict, "job %s waits for %s, and would only wait again; it continues when they have ended", id, jobs.Plural(w.Children, "child job"))
	case w.Sleep:
		return jobs.Errorf(jobs.CodeConflict, "job %s sleeps, and would only sleep again; end the sleep %q with 'workmanager job answer'", id, w.Answers[0])
	}
	return jobs.Errorf(jobs.CodeConflict, "job %s waits for the answer %q, and would only wait again; give it with 'workmanager job answer'", id, w.Answers[0])
}
