package wire

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// JobOf converts a view of a job to its API form.
func JobOf(v jobs.View) api.Job {
	j := api.Job{
		ID:               v.ID.String(),
		State:            string(v.State()),
		Iterations:       v.Iterations,
		Done:             v.Done,
		Owner:            v.Owner,
		Priority:         int(v.Priority),
		Rate:             v.Rate,
		ETASeconds:       v.ETA().Seconds(),
		Error:            v.Err,
		Durability:       v.Durability.String(),
		DurabilityReason: v.Durability.Reason,
		Replicated:       v.Durability.Both,
		Checkpoints:      int(v.Keep),
		ResumedFrom:      v.ResumedFrom,
		Attempts:         v.Attempts,
		Worker:           v.Worker,
		Node:             cmp.Or(v.Home, v.Origin), // only a hash job has a home
		Pulled:           v.Pulled,
		Purged:           v.Purged,
		CreatedAt:        v.CreatedAt.UTC(),
	}

	if v.Rank == jobs.Completed && !v.Purged {
		j.Value = v.Result.String()
	}
	if !v.DoneAt.IsZero() {
		at := v.DoneAt.UTC()
		j.FinishedAt = &at
	}
	if v.Kind != "" {
		addTask(&j, v)
	}
	return j
}

// addTask fills in the fields of a program job.
func addTask(j *api.Job, v jobs.View) {
	j.Kind, j.Done, j.Lost = v.Kind, 0, v.Missing
	j.Arriving, j.ArrivingFrom = v.Arriving != "", v.Arriving
	if v.Rank == jobs.Completed {
		j.Done = j.Iterations
	}

	t := v.Task
	if t == nil {
		return
	}

	addDelay(j, v)
	if t.Parent != (jobs.ID{}) {
		j.Parent = t.Parent.String()
	}
	j.Group = t.Group.Key
	j.Unique = t.Group.Mode == jobs.Unique
	j.Parallel = t.Group.Mode == jobs.Parallel
	j.Name, j.Progress, j.OutputExpired = t.Name, t.Done, t.Expired
	j.OutputDelivered, j.LocalOnly = t.Delivered, t.IsLocalOnly()
	if t.Source != nil && v.Result == (jobs.Value{}) { // a local run does not hash a large output
		j.Value = ""
	}

	// Take the number of attempts from the task, because v.Attempts is set only when the job ends.
	j.InputBytes, j.Attempts = &t.Input.Size, uint32(t.Attempt)
	if v.Rank == jobs.Completed {
		j.Progress, j.OutputBytes, j.OutputType = 1, &t.Output.Size, t.OutputType
	}

	for _, try := range t.Tries {
		j.ExitCode, j.Signal = parseExit(try.Error)
		j.RunSeconds, j.Seconds, j.CPUSeconds, j.MaxRSSBytes, j.Host = try.Secs, try.Secs, try.CPUSeconds, try.MaxRSSBytes, try.Host
		j.Tries = append(j.Tries, tryOf(try, j.ExitCode))
	}
	for _, try := range t.Stopped {
		j.Stopped = append(j.Stopped, tryOf(try, nil))
	}

	j.Run = t.Tags.Run
	j.Retries = t.Retries
	if t.MaxBackoff > 0 {
		j.MaxBackoff = ShortDuration(t.MaxBackoff)
	}
	if t.Tags.Label != "" {
		j.Labels = []string{t.Tags.Label}
	}
	if v.Leased && !t.Since.IsZero() {
		j.RunSeconds = max(time.Since(t.Since).Round(time.Millisecond).Seconds(), 0)
	}
}

func tryOf(try jobs.Try, exitCode *int) api.Try {
	return api.Try{
		Attempt: try.Attempt, At: try.At.UTC().Truncate(time.Microsecond), Seconds: try.Secs, Worker: try.Worker,
		ExitCode: exitCode, Error: try.Error,
		CPUSeconds: try.CPUSeconds, MaxRSSBytes: try.MaxRSSBytes, Host: try.Host, Slot: try.Slot,
	}
}

// addDelay fills in why a program job is delayed, and when it becomes due.
func addDelay(j *api.Job, v jobs.View) {
	t := v.Task
	at := t.RunAt
	switch {
	case v.Ended():
	case t.Phase == jobs.Held:
		j.Delayed = api.DelayedHeld
	case t.Phase == jobs.Scheduled:
		j.Delayed = api.DelayedScheduled
	case t.Phase == jobs.Paused && t.Snoozed:
		j.Delayed, at = api.DelayedSnoozed, t.SnoozedUntil()
		if w := t.WaitsFor(); w != nil {
			j.WaitsFor = &api.WaitsFor{Answers: w.Answers, Children: w.Children, Sleep: w.Sleep}
			if len(w.Answers) > 0 {
				j.WaitsFor.Until = w.Until.UTC().Truncate(time.Microsecond)
			}
		}
	case t.Phase == jobs.Paused:
		j.Delayed, at = api.DelayedRetry, t.Due
	}

	if !at.IsZero() {
		j.RunAt = new(at.UTC().Truncate(time.Microsecond))
	}
}

// parseExit extracts the exit code or signal from an attempt's error, in our workers' format.
func parseExit(err string) (code *int, signal string) {
	prefix, _, _ := strings.Cut(err, ":")
	if n, convErr := strconv.Atoi(strings.TrimPrefix(prefix, "exit ")); err == "" || convErr == nil && strings.HasPrefix(prefix, "exit ") {
		return &n, ""
	}
	if signal, found := strings.CutPrefix(prefix, "ended by signal "); found {
		return nil, signal
	}
	if strings.HasPrefix(prefix, "killed") {
		signal = "killed"
	}
	return nil, signal
}

// PausesOf converts pauses to their API form.
func PausesOf(all jobs.Pauses) []api.Pause {
	out := make([]api.Pause, len(all))
	for i, p := range all {
		out[i] = api.Pause{Kind: p.Kind, By: p.By, Reason: p.Reason, At: p.At}
	}
	return out
}

// ShortDuration is d.String without the trailing units that are zero: "24h" for "24h0m0s".
func ShortDuration(d time.Duration) string {
	text := strings.Replace(d.String(), "m0s", "m", 1)
	if strings.HasSuffix(text, "h0m") {
		return strings.TrimSuffix(text, "0m")
	}
	return text
}
