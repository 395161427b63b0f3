package jobs

import (
	"time"
)

// Limits of the times for which a program job can wait.
const (
	// MaxDelay is how far in the future a job may be scheduled.
	MaxDelay = 366 * 24 * time.Hour
	// MaxRetryDelay bounds Order.MaxBackoff and TaskReport.RetryAfter.
	MaxRetryDelay = MaxTaskLease
	// DefaultMaxBackoff is the longest delay before a retry, unless the job sets another.
	DefaultMaxBackoff = time.Minute
	// MaxSnoozes is the number of leases after which a snooze counts as a failure, so that every job ends.
	MaxSnoozes = 1000
)

// IsDelayed reports whether the job is waiting for a time: its scheduled start, a retry or the end of
// a snooze.
func (t Task) IsDelayed() bool { return t.Phase == Scheduled || t.Phase == Paused }
