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
)

// quietTime is how long no step must have run before a wait suspends the job.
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
	chain       stepChain
	number      int // Leased.Attempt
	retriesLeft int // the job's

	// handlerCtx ends with the attempt, and before that once the outcome is decided and no call is running.
	handlerCtx context.Context
	unwind     context.CancelCauseFunc

	mu         sync.Mutex      // guards the rest
	names      map[string]bool // of the calls so far; true while one is running
	running    int             // the calls in progress, except those that wait
	failures   map[string]pendingFailure
	causes     map[string]error // the errors of the functions of failed steps
	unwound    map[string]bool  // the steps in which a call has returned the attempt's end; "" stands for all
	waits      map[string]pendingWait
	quiet      *time.Timer // suspends the job; nil while a call is running
	outcome    error       // if not nil, it replaces the handler's outcome
	isClosed   bool        // the handler has returned
	hasLogged  bool        // see awaitCalls
	plainWaits int         // the calls of Client.Job that are waiting
}

type (
	attemptKey struct{}                       // of the *stepAttempt in a handler's context
	stepKey    struct{ attempt *stepAttempt } // of a step's name in the context of its function
)

// newAttempt returns the state for a job's attempt, which lasts as long as ctx.
func (w *stepWorker) newAttempt(ctx context.Context, job *Leased) *stepAttempt {
	a := &stepAttempt{stepWorker: w, number: job.Attempt, chain: stepChain{client: w.client, log: w.log, job: job.ID, attempt: ctx}}
	if job.RetriesLeft != nil {
		a.retriesLeft = *job.RetriesLeft
	}
	a.handlerCtx, a.unwind = context.WithCancelCause(context.WithValue(ctx, attemptKey{}, a))
	return a
}

// runHandler calls handle, and returns the attempt's outcome. An outcome that a call has decided also replaces a panic.
func (a *stepAttempt) runHandler(handle func(context.Context) (*spool, error)) (output *spool, err error) {
	defer a.unwind(nil)
	defer func() {
		hasFailed := output == nil
		outcome := a.close(hasFailed, err)
		if outcome == nil {
			return
		}
		_ = recover() // the handler may panic at the error that unwinds it
		if output != nil {
			output.Close()
		}
		output, err = nil, outcome
	}()

	return handle(a.handlerCtx)
}

// close lets no further call begin, and returns the attempt's error. err is the handler's, which is nil after a panic.
func (a *stepAttempt) close(hasFailed bool, err error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isClosed = true
	isUnfinished := hasFailed || a.outcome != nil
	if isUnfinished && a.running > 0 { // the next attempt needs the values of the running steps
		a.awaitCalls(a.handlerCtx)
	}

	// No call is running in the cases that make a request, so the lock blocks none.
	switch {
	case a.chain.attempt.Err() != nil:
		return nil
	case a.outcome == errSuspended:
		return outcomeOf(a.suspend())
	case a.outcome != nil, !hasFailed, a.names == nil:
		return a.outcome
	}

	err = a.jobError(err)
	isRetried := a.retriesLeft > 0 && !IsSnooze(err) && !errors.Is(err, ErrFinal)
	if isRetried { // the job's next attempt gets the same failures
		return err
	}
	return cmp.Or(outcomeOf(a.chain.void(a.failures)), err)
}

// awaitCalls blocks until the running calls have ended the attempt, or ctx is done. After a minute, it logs once which
// calls those are. a.mu is held, but released meanwhile.
func (a *stepAttempt) awaitCalls(ctx context.Context) {
	alarm := time.AfterFunc(time.Minute, a.logRunningCalls)
	defer alarm.Stop()

	a.mu.Unlock()
	defer a.mu.Lock()
	select {
	case <-a.handlerCtx.Done():
	case <-ctx.Done():
	}
}

func (a *stepAttempt) logRunningCalls() {
	a.mu.Lock()
	running, hasLogged := maps.Clone(a.names), a.hasLogged
	a.hasLogged = true
	a.mu.Unlock()

	maps.DeleteFunc(running, func(_ string, isRunning bool) bool { return !isRunning })
	if !hasLogged {
		const message = "running steps have kept an attempt from ending for a minute; a step that needs a wait's result or a failed step never ends"
		a.log.Error(message, "job", a.chain.job, "running", slices.Sorted(maps.Keys(running)))
	}
}

// outcomeOf returns the outcome of an attempt that cannot continue after err. It returns nil for nil.
func outcomeOf(err error) error {
	switch {
	case err == nil, choosesRetry(err):
		return err
	case jobs.CodeOf(err) == jobs.CodeParentEnded:
		return errJobEnded
	case jobs.CodeOf(err) == jobs.CodeNotFound:
		err = fmt.Errorf("%w; steps need the token of the job's owner or of an operator, and do not work under --serves", err)
	}
	return Permanent(fmt.Errorf("cannot use the job's steps: %w", err))
}

// abort ends the attempt after an error of the client or of a request, and returns the outcome. It does nothing if err is
// nil.
func (a *stepAttempt) abort(err error) error {
	if err == nil {
		return nil
	}
	return a.decide(outcomeOf(err))
}

// decide sets the attempt's outcome, unless it has one, and returns it. A failure replaces a snooze, so that the nodes
// count it, and a plain stop yields to any other outcome.
func (a *stepAttempt) decide(outcome error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if cause := context.Cause(a.chain.attempt); cause != nil {
		return cause
	}
	replacesSnooze := isFailure(outcome) && !isFailure(a.outcome)
	if a.outcome == nil || a.outcome == errWorkerStopping || replacesSnooze {
		a.outcome = outcome
	}
	return a.outcome
}

// isFailure reports whether the nodes count an outcome against a job's retries, or against the failures that stops excuse.
func isFailure(outcome error) bool {
	return failureAtStop(outcome) != nil || (outcome != nil && !IsSnooze(outcome))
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
	if a.endCause() != nil && a.isInStep(ctx) { // the enclosing step is one of the other calls
		a.unwound[a.enclosingStep(ctx)] = true
		return a.endCause()
	}
	if _, isWaiting := a.waits[name]; !isWaiting && a.outcome == nil {
		return err
	}

	a.awaitCalls(ctx)
	if a.outcome == nil {
		delete(a.waits, name)
	}
	return cmp.Or(a.outcome, context.Cause(ctx), context.Cause(a.handlerCtx))
}

// whileRunning calls f if the attempt may continue, and counts it as running.
func (a *stepAttempt) whileRunning(ctx context.Context, name string, f func() error) error {
	isRepeat := a.enter(name)
	defer a.leave(name)

	if err := a.interruption(ctx); err != nil {
		return err
	}
	if isRepeat {
		const hint = `in a loop, add the item's own ID, as in "invoice "+invoice.ID`
		return a.decide(Permanent(fmt.Errorf("%s: the name is used twice; %s", name, hint)))
	}
	if err := cmp.Or(jobs.CheckStepName("query", name), a.chain.load()); err != nil {
		return a.abort(err)
	}

	if ctx.Err() == nil { // a cancelled call does no work, so it compensates for nothing
		if err := a.finalizeFailures(); err != nil {
			return a.abort(err)
		}
	}
	return f()
}

func (a *stepAttempt) enter(name string) (isRepeat bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.names == nil {
		a.names = map[string]bool{}
		a.failures = map[string]pendingFailure{}
		a.causes = map[string]error{}
		a.unwound = map[string]bool{}
		a.waits = map[string]pendingWait{}
	}
	a.running++
	a.quiet = nil

	_, isRepeat = a.names[name]
	a.names[name] = true
	return isRepeat
}

// leave ends a running call. After the last one, it unwinds the handler or starts the timer that suspends the job.
func (a *stepAttempt) leave(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running--
	a.names[name] = false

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

// endCause returns why the attempt is ending, or nil. a.mu is held.
func (a *stepAttempt) endCause() error { return cmp.Or(a.outcome, context.Cause(a.handlerCtx)) }

// interruption returns why a call may not begin, or nil. A running step may finish, including the steps inside it.
func (a *stepAttempt) interruption(ctx context.Context) error {
	a.mu.Lock()
	err := a.endCause()
	if err == nil && a.isClosed {
		err = context.Canceled
	}
	a.mu.Unlock()

	if err != nil && a.handlerCtx.Err() == nil && a.isInStep(ctx) {
		return a.unwinding(a.enclosingStep(ctx))
	}
	return err
}

// unwinding returns the attempt's end if a call inside a step has returned that. Whatever the step's function does next
// may be a fallback for a failure that is not saved, so it begins no call, and its result is ignored. The name "" stands
// for any step.
func (a *stepAttempt) unwinding(name string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	mayBeUnwound := name == "" && len(a.unwound) > 0
	if mayBeUnwound || a.unwound[name] || a.unwound[""] {
		return a.endCause()
	}
	return nil
}

// enclosingStep returns the name of the step whose function has received ctx, or "".
func (a *stepAttempt) enclosingStep(ctx context.Context) string {
	name, _ := ctx.Value(stepKey{a}).(string)
	return name
}

// isInStep reports whether the caller is a step's function. The stack shows one that passes on the handler's context
// instead of its own, and would otherwise wait for itself for ever.
func (a *stepAttempt) isInStep(ctx context.Context) bool {
	if a.enclosingStep(ctx) != "" {
		return true
	}
	method := runtime.FuncForPC(reflect.ValueOf((*stepAttempt).callFunction).Pointer())
	return bytes.Contains(debug.Stack(), []byte(method.Name()+"("))
}
