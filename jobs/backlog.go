package jobs

import "time"

// ProgramBacklog is the unfinished work of a registered kind, on both nodes.
type ProgramBacklog struct {
	Kind     string
	Run      time.Duration // per job: the recent mean if Measured, otherwise the expected duration
	Measured bool
	Ended    int64 // ended jobs that are still stored
	Queued   []QueuedJobs
	Running  []RunningJob
	Limit    *KindLimit // nil means none
}

// QueuedJobs counts queued jobs with similar needs.
type QueuedJobs struct {
	Needs Needs
	Count int64
}

// RunningJob is a leased job.
type RunningJob struct {
	Needs  Needs
	Worker string
	Since  time.Time
}
