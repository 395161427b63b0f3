package workloop

import (
	"context"
	"errors"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
)

// maxOutage is how long a worker retries a report while no node is reachable.
const maxOutage = time.Minute

// ErrUnreachable is exported as client.ErrUnreachable.
var ErrUnreachable = errors.New("no node reachable")

// NodeCode is like jobs.CodeOf, but returns "" for the response of a server other than a node.
func NodeCode(err error) jobs.Code {
	if e, ok := errors.AsType[*jobs.Error](err); ok && e.Foreign {
		return ""
	}
	return jobs.CodeOf(err)
}

// IsOutage reports whether a request failed because no node was reachable, so that a retry may succeed.
func IsOutage(err error) bool {
	if e, ok := errors.AsType[*jobs.Error](err); ok && e.Foreign {
		return e.Code != jobs.CodeTooLarge
	}
	return errors.Is(err, ErrUnreachable)
}

// isNodeFault reports whether a node has responded that it failed to process a request, which may be valid.
func isNodeFault(err error) bool {
	e, ok := errors.AsType[*jobs.Error](err)
	if !ok {
		return false
	}
	return e.Code == jobs.CodeInternal || e.Code == jobs.CodeUnavailable || e.Code == jobs.CodeTimeout
}

// Send calls send, which delivers a job's report, and repeats it during an outage or a node's fault, until ctx is done
// or maxOutage has passed. If the report were dropped, the job would run again, and the worker would lease the next.
func Send(ctx context.Context, send func() error) error {
	deadline := time.Now().Add(maxOutage)
	for {
		err := send()
		mayRecover := IsOutage(err) || isNodeFault(err)
		if !mayRecover || time.Now().After(deadline) {
			return err
		}
		if ctxtime.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// Resend handles a report that was sent in a batch, with the result err. If the report was refused, or no node was
// reachable, Resend retries it by itself with sendAlone, which should use a route that fails over to the other node.
// Otherwise it returns err.
func Resend(ctx context.Context, err error, sendAlone func() error) error {
	_, isRefused := errors.AsType[*jobs.Error](err)
	mayRecover := IsOutage(err) && ctx.Err() == nil
	if isRefused || mayRecover {
		return Send(ctx, sendAlone)
	}
	return err
}
