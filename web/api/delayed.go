package api

// The values of Job.Delayed.
const (
	DelayedScheduled = "scheduled" // the job waits for the start that it was submitted with
	DelayedRetry     = "retry"     // an attempt has failed
	DelayedSnoozed   = "snoozed"   // a worker has postponed the job, without using a retry
	DelayedHeld      = "held"      // the job waits for another job of its group
)
