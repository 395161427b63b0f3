package api

import "time"

// KindActivity is the recent past and the near future of a kind's jobs.
type KindActivity struct {
	StepSeconds int      `json:"step_seconds"`
	Steps       []Period `json:"steps"` // oldest first; the last one has not ended
	Total       Period   `json:"total"`
	// Sampled is set if the figures are estimates from a sample of the jobs.
	Sampled bool `json:"sampled,omitempty"`

	// These have up to MaxDelayedJobs each, the earliest first.
	Scheduled []DelayedJob `json:"scheduled"`
	Retrying  []DelayedJob `json:"retrying"` // including snoozed jobs
	Held      []DelayedJob `json:"held"`     // waiting for their group
}

// MaxDelayedJobs bounds the lists of a KindActivity.
const MaxDelayedJobs = 10

// Period describes the jobs that ended in a period.
type Period struct {
	At        time.Time `json:"at"` // the beginning
	Completed int64     `json:"completed"`
	Failed    int64     `json:"failed"`
	// FailedAttempts includes the attempts that were retried, also for jobs that are still open.
	FailedAttempts int64 `json:"failed_attempts"`

	// These are nil if no job has completed.
	Wait     *Quantiles `json:"wait,omitempty"`     // from when a job was due until its first attempt
	Duration *Quantiles `json:"duration,omitempty"` // of the successful attempt
}

// Quantiles are in seconds.
type Quantiles struct {
	Median float64 `json:"median"`
	P95    float64 `json:"p95"`
}

// DelayedJob is a queued job that is not due.
type DelayedJob struct {
	ID      string    `json:"id"`
	Name    string    `json:"name,omitempty"`
	Preview string    `json:"preview,omitempty"` // see Job
	Group   string    `json:"group,omitempty"`
	RunAt   time.Time `json:"run_at,omitzero"` // zero for a held job
	Error   string    `json:"error,omitempty"` // of the last attempt, unless the job is snoozed
}
