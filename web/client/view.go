package client

import (
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// toView converts a job in a response.
func toView(j api.Job) (v jobs.View, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("read job %s: %w", j.ID, err)
		}
	}()

	if v.ID, err = jobs.ParseID(j.ID); err != nil {
		return v, err
	}
	if j.Value != "" {
		if v.Result, err = jobs.ParseValue(j.Value); err != nil {
			return v, err
		}
	}

	switch jobs.State(j.State) {
	case jobs.StateQueued:
		v.Rank = jobs.Open
	case jobs.StateLeased:
		v.Rank, v.Leased = jobs.Open, true
	case jobs.StateCompleted:
		v.Rank = jobs.Completed
	case jobs.StateFailed:
		v.Rank = jobs.Failed
	case jobs.StateCancelled:
		v.Rank = jobs.Cancelled
	default:
		return v, fmt.Errorf("unknown state %q", j.State)
	}

	v.Iterations, v.Done, v.Rate = j.Iterations, j.Done, j.Rate
	if j.Priority >= 0 && j.Priority <= jobs.MaxPriority {
		v.Priority = uint8(j.Priority)
	}
	if j.Checkpoints > 0 && j.Checkpoints <= jobs.MaxKeep {
		v.Keep = uint16(j.Checkpoints)
	}
	v.ResumedFrom, v.Owner = j.ResumedFrom, j.Owner
	v.Err, v.Attempts, v.Worker, v.Home = j.Error, j.Attempts, j.Worker, j.Node
	v.Pulled, v.Purged, v.CreatedAt = j.Pulled, j.Purged, j.CreatedAt
	if j.FinishedAt != nil {
		v.DoneAt = *j.FinishedAt
	}
	v.Durability = durability(j.Durability, j.DurabilityReason)

	if j.Kind != "" {
		v.Kind, v.Task = j.Kind, toTask(j, v.Result)
		v.Arriving, v.Missing, v.Expired = j.ArrivingFrom, j.Lost, j.OutputExpired
	}

	return v, nil
}

// toTask converts the fields that only program jobs have.
func toTask(j api.Job, value jobs.Value) *jobs.Task {
	t := &jobs.Task{Name: j.Name, Done: j.Progress, OutputType: j.OutputType, Expired: j.OutputExpired, Worker: j.Worker, Attempt: int(j.Attempts)}
	t.Tags.Run = j.Run
	t.Retries = j.Retries
	t.MaxBackoff, _ = time.ParseDuration(j.MaxBackoff) // 0 if it is absent
	t.Delivered = j.OutputDelivered
	if len(j.Labels) > 0 {
		t.Tags.Label = j.Labels[0]
	}

	if j.State == string(jobs.StateLeased) && j.RunSeconds > 0 {
		t.Since = time.Now().Add(-time.Duration(j.RunSeconds * float64(time.Second)))
	}
	if j.LocalOnly {
		t.Needs.Arch = jobs.NoArch
	}
	readSchedule(t, &j)
	t.Group = groupOf(&j)
	if j.Parent != "" {
		t.Parent, _ = jobs.ParseID(j.Parent)
	}
	if w := j.WaitsFor; w != nil {
		t.LastWait = &jobs.WaitSummary{Attempt: t.Attempt, Answers: w.Answers, Children: w.Children, Sleep: w.Sleep, Until: w.Until}
	}

	if j.InputBytes != nil {
		t.Input.Size = *j.InputBytes
	}
	if j.OutputBytes != nil {
		t.Output = jobs.Content{Sum: value, Size: *j.OutputBytes}
	}

	t.Tries = toTries(j.Tries)
	t.Stopped = toTries(j.Stopped)
	return t
}

func toTries(tries []api.Try) (out []jobs.Try) {
	for _, try := range tries {
		usage := jobs.Usage{CPUSeconds: try.CPUSeconds, MaxRSSBytes: try.MaxRSSBytes, Host: try.Host, Slot: try.Slot}
		out = append(out, jobs.Try{Attempt: try.Attempt, Worker: try.Worker, At: try.At, Secs: try.Seconds, Error: try.Error, Usage: usage})
	}
	return out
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

// groupOf returns a job's group, without the job's position in it.
func groupOf(j *api.Job) jobs.Group {
	g := jobs.Group{Key: j.Group}
	switch {
	case j.Unique:
		g.Mode = jobs.Unique
	case j.Parallel:
		g.Mode = jobs.Parallel
	}
	return g
}

func toList(out api.JobList) (l jobs.List, err error) {
	l = jobs.List{Cursor: out.Cursor, More: out.More, Apart: out.Apart, Jobs: make([]jobs.View, len(out.Jobs))}
	for i, j := range out.Jobs {
		if l.Jobs[i], err = toView(j); err != nil {
			return jobs.List{}, err
		}
	}
	return l, nil
}

// durability converts the durability in a response, which is "both" or "local".
func durability(level, reason string) jobs.Durability {
	return jobs.Durability{Both: level == "both", Reason: reason}
}
