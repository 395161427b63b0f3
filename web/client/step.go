package client

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"workmanager/jobs"
	"workmanager/web/api"
)

// StepError means that a step has failed in its last try, has returned a [Permanent] error, or was cancelled. It has only
// the text of the function's error, so that a handler sees the same in every attempt. Test for specific errors inside the
// function.
type StepError struct {
	Name   string // of the step
	Reason string // the text of the function's error
}

// Error returns the step's name and the reason.
func (e *StepError) Error() string { return fmt.Sprintf("step %q: %s", e.Name, e.Reason) }

// Step calls f and saves its value, or returns the value that an earlier attempt has saved under name. Each attempt runs
// the handler from the top, so code outside steps runs every time. A name may be used once in an attempt. Steps may run
// concurrently, and in any order.
//
// A []byte is saved as it is, and any other value as JSON. The result is always decoded from the saved form. If that is
// impossible, the job fails without a retry.
//
// Each step has the job's retries. If f fails or panics with a try left, the attempt ends, and a later one calls f again.
// So it does if f returns the error of [Snooze], which uses no try. Step then waits for the running steps, cancels the
// handler's context, and returns an error that the handler should return. No further step begins, and the handler's result
// is ignored. The same happens when the worker is stopping, so undo work only in steps.
//
// The last failure, or a [Permanent] one, is saved, and gives a [*StepError] in this and all later attempts. If the
// handler returns that, the job fails without a retry, and [Client.Retry] repeats the step. But once the handler begins
// another Step, Run, WaitFor or Sleep in any goroutine, the failure is final, since that call may be a refund. Then only
// [Client.Redo] repeats the step.
//
// A step whose ctx has ended is cancelled, as errgroup.WithContext does after a StepError. It gives a StepError at once,
// which is saved, as final, only if the handler begins another call with a context that has not ended. For a timeout that
// is retried, set the deadline inside f.
//
// f may call further steps, with the context that it receives. It cannot wait, and must not block until a step outside it
// has returned.
//
// Steps need Serve, ServeKinds or Work, and the token of the job's owner or an operator. In a test that passes its own
// Leased to a handler, Step calls f once and saves nothing.
func (j *Leased) Step[T any](ctx context.Context, name string, f func(context.Context) (T, error)) (T, error) {
	a, key := j.stepAttempt(), "step "+name
	untyped := func(ctx context.Context) (any, error) { return f(ctx) }

	var result T
	err := a.call(ctx, key, func() (err error) {
		step, isSaved := a.chain.outcome(key)
		if !isSaved {
			if step, err = a.execute(ctx, key, untyped); err != nil {
				return err
			}
		}
		result, err = a.result[T](ctx, step)
		return err
	})
	return result, err
}

// stepAttempt returns the state of the job's steps. Outside a worker, each call gets a new one that saves nothing.
func (j *Leased) stepAttempt() *stepAttempt {
	if j.steps != nil {
		return j.steps
	}
	a := (&stepWorker{stopping: context.Background()}).newAttempt(context.Background(), j)
	if j.lease != nil {
		a.outcome = Permanent(errors.New("a job from Take has no steps; use Serve or Work"))
	}
	return a
}

// execute calls a step's function, and saves its value or its last failure.
func (a *stepAttempt) execute(ctx context.Context, name string, f func(context.Context) (any, error)) (api.Step, error) {
	if a.stopping.Err() != nil && !a.isInStep(ctx) {
		return api.Step{}, a.decide(errWorkerStopping)
	}
	if ctx.Err() != nil {
		return api.Step{}, a.cancelStep(name, context.Cause(ctx))
	}

	v, err := a.callFunction(ctx, name, f)
	if err := a.unwinding(name); err != nil {
		return api.Step{}, err
	}
	if err != nil {
		return a.fail(ctx, name, err)
	}

	stepType := stepBytes
	value, isBytes := v.([]byte)
	if !isBytes {
		stepType = stepJSON
		if value, err = jobs.Marshal(v); err != nil { // a retry would pay for the step again
			return api.Step{}, a.decide(Permanent(fmt.Errorf("%s: its value cannot be saved: %w", name, err)))
		}
	}
	step, err := a.chain.save(name, stepType, value)
	return step, a.abort(err)
}

// callFunction calls a step's function, and turns a panic into its error.
func (a *stepAttempt) callFunction(ctx context.Context, name string, f func(context.Context) (any, error)) (_ any, err error) {
	hasReturned := false
	defer func() {
		if v := recover(); v != nil {
			err = panicError{&Failed{Reason: fmt.Sprintf("panic: %v", v), Stderr: debug.Stack()}}
		} else if !hasReturned { // the handler may continue in another goroutine
			_ = a.cancelStep(name, errors.New("the step called runtime.Goexit"))
		}
	}()

	v, err := f(context.WithValue(ctx, stepKey{a}, name))
	hasReturned = true
	return v, err
}

// result returns a saved step's value, or its failure.
func (a *stepAttempt) result[T any](ctx context.Context, step api.Step) (result T, _ error) {
	switch step.Type {
	case stepFailed:
		var failure savedFailure
		if err := a.chain.decode(step, &failure); err != nil {
			return result, a.abort(err)
		}
		err := &StepError{Name: bareName(step.Name), Reason: failure.Error}
		a.addFailure(step.Name, pendingFailure{err: err, outer: a.enclosingStep(ctx)})
		return result, err
	case stepBytes:
		value, err := a.chain.value(step)
		result, ok := any(value).(T)
		if err == nil && !ok {
			err = Permanent(fmt.Errorf("%s: its value cannot be decoded: it is a []byte, not a %T", step.Name, result))
		}
		return result, a.abort(err)
	}

	err := a.chain.decode(step, &result)
	return result, a.abort(err)
}
