package rules

import (
	"errors"
	"time"

	"workmanager/node/internal/exec"
)

// Retry decides what follows a failed attempt.
type Retry struct {
	// Retries is the number of attempts after the first.
	Retries int
	// IsImmediate retries every failure at once, and discards the failed attempt's output, as GNU parallel does.
	// Otherwise only a failure that may be transient is retried, after 1, 4, 16 and then 64 s.
	IsImmediate bool
	// IsCountedByNode is set for a job that workers may attempt too. The node then decides when its retries are used up.
	IsCountedByNode bool
}

// RetryAction is the step after a failed attempt.
type RetryAction int

const (
	GiveUp RetryAction = iota
	RetryNow
	RetryLater
)

// Next returns the step after a job's latest failure. failures includes that one. isHalted is set if the
// run starts no more programs.
func (r Retry) Next(failures int, err error, isHalted bool) RetryAction {
	f, isProgram := errors.AsType[*exec.Failure](err)
	hasRetries := failures <= r.Retries
	if r.IsImmediate {
		isRepeatable := isProgram || !exec.IsFinal(err)
		if isRepeatable && hasRetries && !isHalted {
			return RetryNow
		}
		return GiveUp
	}
	mayBeTransient := !isProgram || f.Cause == exec.Unknown
	switch {
	case exec.IsFinal(err):
		return GiveUp
	case r.IsCountedByNode: // a worker may have what this machine lacks
		return RetryLater
	case mayBeTransient && hasRetries:
		return RetryLater
	}
	return GiveUp
}

// RetryDelay returns the time between a job's latest failure and a later retry.
func RetryDelay(failures int) time.Duration { return time.Second << min(2*(failures-1), 6) }
