package client

import (
	"errors"
	"time"

	"workmanager/jobs"
)

// Snooze returns an error that, returned by a [Handler], runs the job again after d without using
// a retry. d is limited to jobs.MaxRetryDelay, and a negative d means now.
func Snooze(d time.Duration) error {
	return &delayError{delay: clampDelay(d)}
}

// RetryAfter returns an error that fails the attempt with err and delays the retry by d instead of
// the usual backoff. d is limited as for Snooze. If err is nil, the result is nil.
func RetryAfter(err error, d time.Duration) error {
	if err == nil {
		return nil
	}
	return &delayError{err: err, delay: clampDelay(d)}
}

// Permanent returns an error that fails the job with err, without a retry. If err is nil, the result
// is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return Final(err)
}

// IsSnooze reports whether err is or wraps a result of Snooze.
func IsSnooze(err error) bool {
	e, ok := errors.AsType[*delayError](err)
	return ok && e.err == nil
}

type delayError struct {
	err   error // nil for a snooze
	delay time.Duration
}

func (e *delayError) Error() string {
	if e.err == nil {
		return "snoozed for " + e.delay.String()
	}
	return e.err.Error()
}

func (e *delayError) Unwrap() error { return e.err }

func clampDelay(d time.Duration) time.Duration {
	return min(max(d, time.Millisecond), jobs.MaxRetryDelay)
}

// retryAfterOf returns the value of retry_after in the report of err, or "".
func retryAfterOf(err error) string {
	e, ok := errors.AsType[*delayError](err)
	if !ok || errors.Is(err, ErrFinal) {
		return ""
	}
	return e.delay.String()
}
