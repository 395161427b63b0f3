package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
)

// quietTime is how long no step must have run before a wait suspends the job. It is also the time that a handler has to
// give up after a failure, before its next call makes that failure final.
const quietTime = 50 * time.Millisecond

// These outcomes end an attempt without using a retry.
var (
	errSuspended      = fmt.Errorf("the job is suspended until its wait ends: %w", Snooze(0))
	errWorkerStopping = fmt.Errorf("the worker is stopping: %w", Snooze(0))
	errJobEnded       = fmt.Errorf("the job has ended: %w", Snooze(0))
)

// stepWorker is what the steps of an attempt need from their worker.
type stepWorker struct {
	client   *Client
	log      *slog.Logger
	stopping context.Context // done at the worker's stop
	waiting  *slotAlarm      // counts the handlers that wait for a job in their slot; may be nil
}

// stepAttempt coordinates an attempt's calls of Step, Run and WaitFor, and decides when they end the attempt. It is safe
// for concurrent use.
type stepAttempt struct {
	*stepWorker
	chain  stepChain
	number int // Leased.Attempt

	// handlerCtx ends with the attempt, and before that once the outcome is decided and no call is running.
	handlerCtx context.Context
	unwind     context.CancelCauseFunc

	mu      sync.Mutex // guards the rest
	names   map[string]bool
	running int // the calls in progress, except those that wait
	// failures has the names whose failure the handler has not acted on. The error is nil once the failure is saved.
	failures   map[string]error
	waits      map[string]pendingWait
	quiet      *time.Timer // suspends the job; nil while a call is running
	outcome    error       // if not nil, it replaces the handler's outcome
	isClosed   bool        // the handler has returned
	plainWaits int         // the calls of Client.Job that are waiting
}

type (
	attemptKey struct{} // of the *stepAttempt in a handler's context
	inStepKey  struct{} // of the *stepAttempt in the context of a step's function
)

// newAttempt returns the state for a job's attempt, which lasts as long as ctx.
func (w *stepWorker) newAttempt(ctx context.Context, job *Leased) *stepAttempt {
	a := &stepAttempt{stepWorker: w, number: job.Attempt, chain: stepChain{client: w.client, log: w.log, job: job.ID, attempt: ctx}}
	a.handlerCtx, a.unwind = context.WithCancelCause(context.WithValue(ctx, attemptKey{}, a))
	return a
}

// runHandler calls handle, and returns the attempt's outcome. An outcome that a call has decided also replaces a panic.
func (a *stepAttempt) runHandler(handle func(context.Context) (*spool, error)) (output *spool, err error) {
	defer a.unwind(nil)
	defer func() {
		hasFailed := output == nil
		outcome := a.close(hasFailed)
		if outcome == nil {
			return
		}
		_ = recover() // the handler may panic at the error that unwinds it
		if output != nil {
			output.Close()
		}
		output, err = nil, outcome
	}()

	output, err = handle(a.handlerCtx)
	if failure, ok := errors.AsType[*StepError](err); ok && a.chain.isFinal("step "+failure.Name) {
		err = fmt.Errorf("%w; a later call has made this final, so rename the step to run it again", err)
	}
	return output, err
}

// close lets no further call begin. It returns the outcome that replaces the handler's, or nil.
func (a *stepAttempt) close(hasFailed bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isClosed = true
	isUnfinished := hasFailed || a.outcome != nil
	if isUnfinished && a.running > 0 { // the next attempt needs the values of the running steps
		a.mu.Unlock()
		<-a.handlerCtx.Done()
		a.mu.Lock()
	}

	// No call is running in the cases that make a request, so the lock blocks none.
	switch {
	case a.chain.attempt.Err() != nil:
		return nil
	case a.outcome == errSuspended:
		return outcomeOf(a.suspend())
	case a.outcome == nil && hasFailed && len(a.failures) > 0:
		return outcomeOf(a.chain.void(slices.Sorted(maps.Keys(a.failures))))
	}
	return a.outcome
}

// outcomeOf returns the outcome of an attempt that cannot continue after err. It returns nil for nil.
func outcomeOf(err error) error {
	switch {
	case err == nil, choosesRetry(err):
		return err
	case jobs.CodeOf(err) == jobs.CodeParentEnded:
		return errJobEnded
	case isMissingRoute(err):
		err = ErrOldNode
	case jobs.CodeOf(err) == jobs.CodeNotFound:
		err = fmt.Errorf("%w; steps need the token of the job's owner or of an operator, and do not work under --serves", err)
	}
	return Permanent(fmt.Errorf("cannot use the job's steps: %w", err))
}

// abort decides the attempt's outcome after err, unless it is decided already, and returns the outcome. It does nothing
// if err is nil.
func (a *stepAttempt) abort(err error) error {
	if err == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if cause := context.Cause(a.chain.attempt); cause != nil {
		return cause
	}
	a.outcome = cmp.Or(a.outcome, outcomeOf(err))
	return a.outcome
}

// call runs f, the work of one Step, Run or WaitFor. If f has left a wait or decided the outcome, call blocks until the
// other calls have ended, since its error would make the handler cancel them.
func (a *stepAttempt) call(ctx context.Context, name string, f func() error) error {
	err := a.whileRunning(ctx, name, f)
	if err == nil {
		return nil
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	_, isWaiting := a.waits[name]
	mayEndAttempt := isWaiting || a.outcome != nil
	if !mayEndAttempt || a.isInStep(ctx) {
		return err
	}

	if isWaiting {
		alarm := time.AfterFunc(time.Minute, func() {
			a.log.Error("a step has blocked a wait for a minute; a step that needs its result never ends", "job", a.chain.job, "wait", name)
		})
		defer alarm.Stop()
	}

	a.mu.Unlock()
	select {
	case <-a.handlerCtx.Done():
	case <-ctx.Done():
	}
	a.mu.Lock()

	if a.outcome == nil {
		delete(a.waits, name)
	}
	return cmp.Or(a.outcome, context.Cause(ctx), context.Cause(a.handlerCtx))
}

// whileRunning calls f if the attempt may continue, and counts it as running.
func (a *stepAttempt) whileRunning(ctx context.Context, name string, f func() error) error {
	isRepeat := a.enter(name)
	defer a.leave()

	if err := a.interruption(ctx); err != nil {
		return err
	}
	if isRepeat {
		return a.abort(Permanent(fmt.Errorf(`%s: the name is used twice; in a loop, add the index, as in fmt.Sprint("page ", i)`, name)))
	}
	if err := cmp.Or(jobs.CheckStepName("query", name), a.chain.load()); err != nil {
		return a.abort(err)
	}
	if err := a.actOnFailures(ctx); err != nil {
		return err
	}
	return f()
}

func (a *stepAttempt) enter(name string) (isRepeat bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.names == nil {
		a.names = map[string]bool{}
		a.failures = map[string]error{}
		a.waits = map[string]pendingWait{}
	}
	a.running++
	a.quiet = nil

	isRepeat = a.names[name]
	a.names[name] = true
	return isRepeat
}

// leave ends a running call. After the last one, it unwinds the handler or starts the timer that suspends the job.
func (a *stepAttempt) leave() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running--

	switch {
	case a.running > 0:
	case a.outcome != nil, a.isClosed:
		a.unwind(a.outcome)
	case len(a.waits) > 0:
		var timer *time.Timer
		timer = time.AfterFunc(quietTime, func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			if a.quiet == timer && len(a.waits) > 0 && !a.isClosed {
				a.outcome = errSuspended
				a.unwind(a.outcome)
			}
		})
		a.quiet = timer
	}
}

// interruption returns why a call may not begin, or nil. A running step may finish, including the steps inside it.
func (a *stepAttempt) interruption(ctx context.Context) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	err := cmp.Or(a.outcome, context.Cause(a.handlerCtx))
	if err == nil && a.isClosed {
		err = context.Canceled
	}
	if err != nil && a.handlerCtx.Err() == nil && a.isInStep(ctx) {
		return nil
	}
	return err
}

// isInStep reports whether the caller is a step's function. The stack shows one that passes on the handler's context
// instead of its own, and would otherwise wait for itself for ever.
func (a *stepAttempt) isInStep(ctx context.Context) bool {
	if ctx.Value(inStepKey{}) == a {
		return true
	}
	method := runtime.FuncForPC(reflect.ValueOf((*stepAttempt).execute).Pointer())
	return bytes.Contains(debug.Stack(), []byte(method.Name()+"("))
}

// markFailed notes that the handler gets a failure. unsaved is the cause, if the failure has not been saved.
func (a *stepAttempt) markFailed(name string, unsaved error) {
	if a.chain.isFinal(name) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.failures[name] = unsaved
}

// actOnFailures makes the failures so far final, since a new call may depend on them. A pool's next item depends on
// none, so it first pauses to see whether the handler cancels the call or returns.
func (a *stepAttempt) actOnFailures(ctx context.Context) error {
	a.mu.Lock()
	failures := maps.Clone(a.failures)
	a.mu.Unlock()
	if len(failures) == 0 || ctxtime.Sleep(ctx, quietTime) != nil {
		return nil
	}
	if err := a.interruption(ctx); err != nil {
		return err
	}

	for name, unsaved := range failures {
		if unsaved != nil {
			if _, err := a.saveFailure(name, unsaved); err != nil {
				return a.abort(err)
			}
		}
		if err := a.chain.markFinal(name); err != nil {
			return a.abort(err)
		}

		a.mu.Lock()
		delete(a.failures, name)
		a.mu.Unlock()
	}
	return nil
}
