package client

import (
	"context"
	"errors"
	"os/exec"
	"syscall"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/client/workloop"
)

// stopWindow is how long before or after a worker's stop a failure may come that the same signal has caused.
const stopWindow = time.Second

// stopFailure is the outcome of an attempt whose failure a stop may have caused. It releases the job, but a node excuses
// only jobs.MaxExcuses of those.
type stopFailure struct{ err error }

func (f *stopFailure) Error() string { return errWorkerStopping.Error() + ", after: " + f.err.Error() }
func (f *stopFailure) Unwrap() error { return errWorkerStopping }

// failureAtStop returns the error in a stopFailure, or nil if outcome wraps none.
func failureAtStop(outcome error) error {
	if f, ok := errors.AsType[*stopFailure](outcome); ok {
		return f.err
	}
	return nil
}

// stopWatch recognises the failures that a worker's stop has caused. A service manager or a terminal signals the
// handlers' children too, and one may die before the worker has seen its own signal. It is safe for concurrent use.
type stopWatch struct {
	stopped context.Context // done at the stop
	settled context.Context // done stopWindow later
	// waiting has an element for each ordinary failure that waits for a stop. Its capacity is the number of slots, which
	// is as many jobs as one signal can cut. So a stream of failures does not slow the worker.
	waiting chan struct{}
}

// hasCaused reports whether the stop has probably caused a handler's error. Without a stop, it may take stopWindow.
func (s *stopWatch) hasCaused(err error) bool {
	switch {
	case IsSnooze(err):
		return false
	case isChildStopped(err):
		return s.awaitStop()
	case errors.Is(err, ErrFinal), s.settled.Err() != nil:
		return false
	}

	select {
	case s.waiting <- struct{}{}:
		defer func() { <-s.waiting }()
		return s.awaitStop()
	default:
		return s.stopped.Err() != nil
	}
}

// awaitStop reports whether the stop has come, or comes soon.
func (s *stopWatch) awaitStop() bool {
	return ctxtime.Sleep(s.stopped, stopWindow) != nil
}

// isCancellation reports whether a handler's error merely passes on the end of ctx. That includes a child process that
// exec.CommandContext has killed.
func isCancellation(ctx context.Context, err error) bool {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ProcessState != nil {
		status, ok := exit.Sys().(syscall.WaitStatus)
		return ok && status.Signal() == syscall.SIGKILL
	}
	return errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx))
}

// isChildStopped reports whether err wraps the exit of a child process that SIGINT or SIGTERM has ended.
func isChildStopped(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ProcessState == nil {
		return false
	}
	status, ok := exit.Sys().(syscall.WaitStatus)
	return ok && workloop.IsStopExit(status.ExitStatus(), status.Signal())
}
