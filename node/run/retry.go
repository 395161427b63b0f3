package run

import (
	"errors"
	"time"

	"workmanager/node/internal/exec"
)

// RetryRule decides what follows a failed attempt.
type RetryRule struct {
	// Retries is the number of attempts after the first.
	Retries int
	// IsImmediate retries every failure at once, and discards the failed attempt's output, as GNU parallel does.
	// Otherwise only a failure that may be transient is retried, after 1, 4, 16 and then 64 s.
	IsImmediate bool
	// isCountedByNode is set for a job that workers may attempt too.
	isCountedByNode bool
}

// retryAction is the step after a failed attempt.
type retryAction int

const (
	giveUp retryAction = iota
	retryNow
	retryLater
)

// next returns the step after a job's latest failure. failures includes that one. isHalted is set if the
// run starts no more programs.
func (r RetryRule) next(failures int, err error, isHalted bool) retryAction {
	f, isProgram := errors.AsType[*exec.Failure](err)
	hasRetries := failures <= r.Retries
	if r.IsImmediate {
		isRepeatable := isProgram || !exec.IsFinal(err)
		if isRepeatable && hasRetries && !isHalted {
			return retryNow
		}
		return giveUp
	}
	mayPass := !isProgram || f.Cause == exec.Unknown
	switch {
	case exec.IsFinal(err):
		return giveUp
	case r.isCountedByNode: // a worker may have what this machine lacks
		return retryLater
	case mayPass && hasRetries:
		return retryLater
	}
	return giveUp
}

// retryDelay returns the time between a job's latest failure and a later retry.
func retryDelay(failures int) time.Duration { return time.Second << min(2*(failures-1), 6) }
