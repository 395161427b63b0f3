package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
)

// maxResendDelay bounds the time between two uploads of a refused output.
const maxResendDelay = 4 * time.Second

// SendOutput calls send, and retries while the nodes have no space for the output. The caller must
// keep renewing the lease. onRefusal, unless nil, is called with each such error. After
// jobs.MaxOutputWait the error wraps jobs.ErrOutputWait, and the caller should fail the job.
// If ctx ends between retries, SendOutput returns the context's cause.
func SendOutput(ctx context.Context, send func() error, onRefusal func(error)) error {
	err := send()
	if !jobs.IsNoRoom(err) {
		return err
	}
	start, refusal := time.Now(), err
	for delay := time.Second / 2; ; delay = min(2*delay, maxResendDelay) {
		if onRefusal != nil {
			onRefusal(refusal)
		}
		if ctxtime.Sleep(ctx, delay) != nil {
			return context.Cause(ctx)
		}
		err = send()
		switch code := jobs.CodeOf(err); {
		case jobs.IsNoRoom(err):
			refusal = err
		case errors.Is(err, ErrUnreachable), code == jobs.CodeUnavailable, code == jobs.CodeStopping, code == jobs.CodeBusy:
			// The node may be restarting with a higher limit.
		default:
			return err
		}
		if time.Since(start) >= jobs.MaxOutputWait {
			return fmt.Errorf("%w: %w", jobs.ErrOutputWait, refusal)
		}
	}
}

// Final returns an error with the text of err that also wraps ErrFinal, so that the job is not retried.
func Final(err error) error { return finalError{err} }

type finalError struct{ error }

func (f finalError) Unwrap() []error { return []error{f.error, ErrFinal} }

// deliver sends a job's output, and fails the job if the nodes will never accept the output.
// leased ends with ctx, or when the lease is lost.
func (l *lease) deliver(ctx, leased context.Context, output *spool) error {
	stderrErr := l.sendStderr(ctx, output.stderr)
	err := SendOutput(leased, func() error { return l.complete(ctx, output.open) }, nil)
	switch {
	case errors.Is(err, errLeaseLost):
		return nil
	case jobs.CodeOf(err) == jobs.CodeTooLarge:
		err = errors.Join(err, l.fail(ctx, Final(jobs.OutputTooLarge(err))))
	case errors.Is(err, jobs.ErrOutputWait):
		err = errors.Join(err, l.fail(ctx, Final(err)))
	case err != nil && ctx.Err() != nil:
		err = errors.Join(err, l.release(ctx))
	}
	return errors.Join(stderrErr, err)
}
