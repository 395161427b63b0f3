package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
)

// savedFailure is the value of a step that has failed.
type savedFailure struct {
	Error string `json:"error"`
}

// pendingFailure is a failure that the handler has got, and that its next call makes final.
type pendingFailure struct {
	err       error         // a *StepError or a *ChildError
	outer     string        // the step whose function has got the failure, or ""
	cancelled *savedFailure // of a cancelled step, which is saved only then; otherwise nil
}

// fail handles the error of a step's function. It returns the saved step after the last try, and otherwise an error.
func (a *stepAttempt) fail(ctx context.Context, name string, cause error) (api.Step, error) {
	if a.handlerCtx.Err() != nil {
		return api.Step{}, cause
	}
	if IsSnooze(cause) || isLocalFault(cause) {
		return api.Step{}, a.decide(cause)
	}

	failure := fmt.Errorf("step %q: %w", bareName(name), cause)
	if isChildStopped(cause) {
		_ = ctxtime.Sleep(a.stopping, stopWindow) // the worker may not have seen its own signal yet
	}
	if a.stopping.Err() != nil { // the stop may be the cause, so the handler must not act on it
		return api.Step{}, a.decide(&stopFailure{failure})
	}

	a.recordCause(name, cause)
	if ctx.Err() != nil {
		return api.Step{}, a.cancelStep(name, cause)
	}

	hasUsedTries := a.chain.hasFailure(failedCall(cause)) // of a step inside this one
	if a.client != nil && !hasUsedTries && !errors.Is(cause, ErrFinal) {
		if outcome := a.retryOutcome(name, failure); outcome != nil {
			return api.Step{}, a.decide(cmp.Or(outcomeOf(a.chain.saveTry(name, a.number, cause)), outcome))
		}
	}

	step, err := a.chain.saveFailure(name, newSavedFailure(cause))
	return step, a.abort(err)
}

func newSavedFailure(cause error) *savedFailure {
	return &savedFailure{Error: joberr.RemoveMiddle(cause.Error())}
}

// retryOutcome returns the outcome that lets a failed step run again, or nil if it has no try left. The step uses the
// job's retries while they last. Then the job snoozes for the same backoff, until the step has had as many.
func (a *stepAttempt) retryOutcome(name string, failure error) error {
	if a.retriesLeft > 0 {
		return failure
	}
	job, err := a.chain.fetch[api.Job](request{method: http.MethodGet, path: "/v1/jobs/" + a.chain.job.String()})
	if err != nil {
		return outcomeOf(err)
	}

	a.mu.Lock()
	called := maps.Clone(a.names)
	a.mu.Unlock()
	tries := a.chain.countTries(name, called)
	if tries >= job.Retries {
		return nil
	}

	// The error is left out, since a purge cannot erase the log of a handler process. The job's page shows it.
	a.log.Warn("step failed and will be retried", "job", a.chain.job, "attempt", a.number, "step", bareName(name))
	if chosen, ok := errors.AsType[*delayError](failure); ok {
		return Snooze(chosen.delay)
	}
	const maxShift = 18                                 // a shift this large already exceeds jobs.MaxRetryDelay
	maxBackoff, _ := time.ParseDuration(job.MaxBackoff) // 0 if it is absent
	return Snooze(min(time.Second<<min(2*tries, maxShift), cmp.Or(maxBackoff, jobs.DefaultMaxBackoff)))
}

// recordCause keeps the error of a step's function for jobError. The step's failure stands for those inside it. If both
// became final, a redo of neither would repeat them.
func (a *stepAttempt) recordCause(name string, cause error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.causes[name] = cause
	maps.DeleteFunc(a.failures, func(_ string, f pendingFailure) bool { return f.outer == name })
}

// cancelStep returns the error of a step whose context has ended. It saves nothing yet, since a cancelled pool may have
// thousands of items left.
func (a *stepAttempt) cancelStep(name string, cause error) error {
	failure := newSavedFailure(cause)
	err := &StepError{Name: bareName(name), Reason: failure.Error}
	a.addFailure(name, pendingFailure{err: err, cancelled: failure})
	return err
}

// addFailure notes that the handler gets a failure. It gets none once the attempt's outcome is decided.
func (a *stepAttempt) addFailure(name string, failure pendingFailure) {
	isFinal := a.chain.isFinal(name)
	a.mu.Lock()
	defer a.mu.Unlock()
	if !isFinal && a.outcome == nil {
		a.failures[name] = failure
	}
}

// finalizeFailures makes the failures that the handler has got final, since a new call may compensate for them.
func (a *stepAttempt) finalizeFailures() error {
	a.mu.Lock()
	failures := maps.Clone(a.failures)
	a.mu.Unlock()

	for name, failure := range failures {
		if failure.cancelled != nil {
			if _, err := a.chain.saveFailure(name, failure.cancelled); err != nil {
				return err
			}
		}
		if err := a.chain.markFinal(name); err != nil {
			return err
		}

		a.mu.Lock()
		delete(a.failures, name)
		a.mu.Unlock()
	}
	return nil
}

// jobError returns the attempt's error for the handler's. A saved failure has had its retries, so it fails the job. a.mu
// is held.
func (a *stepAttempt) jobError(err error) error {
	name := failedCall(err)
	for other, failure := range a.failures { // prefer a failed refund to the shipment that it is joined with
		if failure.cancelled == nil && errors.Is(err, failure.err) {
			name = other
		}
	}
	if IsSnooze(err) || !a.chain.hasFailure(name) {
		return err
	}

	// Of nested steps that are final, the innermost must be repeated first.
	var hint string
	var cause error
	for name != "" {
		if a.chain.isFinal(name) {
			quoted := "'" + strings.ReplaceAll(bareName(name), "'", `'\''`) + "'"
			hint = "; a later step may have compensated for it, so only job retry --redo " + quoted + " repeats it"
		}
		inner := a.causes[name]
		delete(a.causes, name) // a function may return any StepError, even one with its own name
		cause, name = cmp.Or(inner, cause), failedCall(inner)
	}
	return Permanent(causedError{fmt.Errorf("%w%s", err, hint), cause})
}

// causedError adds a cause to an error, but not to its text. So a job's report has the stack or stderr of its step.
type causedError struct {
	error
	cause error // may be nil
}

func (e causedError) Unwrap() error      { return e.error }
func (e causedError) As(target any) bool { return errors.As(e.cause, target) }

// failedCall returns the saved name of the step or run whose failure err wraps, or "".
func failedCall(err error) string {
	if e, ok := errors.AsType[*StepError](err); ok {
		return "step " + e.Name
	}
	if e, ok := errors.AsType[*ChildError](err); ok {
		return "run " + e.Name
	}
	return ""
}

// bareName returns a saved name without its prefix, as the handler has given it.
func bareName(name string) string {
	_, bare, _ := strings.Cut(name, " ")
	return bare
}
