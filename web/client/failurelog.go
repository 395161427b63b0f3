package client

import (
	"context"
	"errors"
	"log/slog"
)

// panicError is the failure of a handler that panicked. Its Stderr is the stack.
type panicError struct{ *Failed }

func (e panicError) Unwrap() error { return e.Failed }

// logFailure logs a failed attempt: as an error if the job has failed permanently, and as a warning if it will be
// retried. A snooze is not a failure.
func logFailure(ctx context.Context, log *slog.Logger, job *Leased, err error) {
	if IsSnooze(err) {
		return
	}
	args := []any{"kind", job.Kind, "job", job.ID, "attempt", job.Attempt, "err", err}
	if p, ok := errors.AsType[panicError](err); ok {
		args = append(args, "stack", string(p.Stderr))
	}
	isLastAttempt := job.RetriesLeft != nil && *job.RetriesLeft == 0
	if isLastAttempt || errors.Is(err, ErrFinal) {
		log.ErrorContext(ctx, "job failed", args...)
		return
	}
	log.WarnContext(ctx, "job failed and will be retried", args...)
}

// isLocalFault reports whether an attempt ended through no fault of the job, which therefore keeps its retries.
func isLocalFault(err error) bool {
	return errors.Is(err, ErrFileUnavailable) || errors.Is(err, ErrTempDir)
}
