package run

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/web/client"
)

const (
	// maxRefusals bounds the temporary refusals of one job or call, which are resubmitDelay apart.
	maxRefusals = int(jobs.MaxOutputWait / resubmitDelay)
	// refusalNoticeInterval is the shortest time between two notices about refusals.
	refusalNoticeInterval = time.Minute
)

// refusalNotice limits the notices about refusals.
type refusalNotice struct {
	mu   sync.Mutex // guards last
	last time.Time
}

func (n *refusalNotice) isDue() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.last) < refusalNoticeInterval {
		return false
	}
	n.last = time.Now()
	return true
}

// hasPrivateNode reports whether the node is the one that "run" starts on this machine.
func (e *engine) hasPrivateNode() bool { return e.Node == "" || e.Inbox != "" }

// shouldWait reports whether err is a refusal that may pass by itself. Only the user can free the
// disk of the private node, so the run stops instead.
func (e *engine) shouldWait(err error) bool {
	if errors.Is(err, jobs.ErrOutputWait) { // the wait is over
		return false
	}
	if e.hasPrivateNode() && jobs.IsNoRoom(err) {
		return false
	}
	return client.IsTemporary(err)
}

// noteRefusal reports why the run waits.
func (e *engine) noteRefusal(err error) {
	if !e.hasPrivateNode() && e.refusalNotice.isDue() {
		e.Observer.Notice("waiting for the node: " + err.Error())
	}
}

// waitAfterRefusal waits before the next try after the nth refusal, or returns why there is none.
func (e *engine) waitAfterRefusal(ctx context.Context, n int, err error) error {
	if n > maxRefusals {
		return fmt.Errorf("the node has refused requests for more than %.0f minutes: %w", jobs.MaxOutputWait.Minutes(), err)
	}
	e.noteRefusal(err)
	if ctxtime.Sleep(ctx, resubmitDelay) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// retryRefused repeats a call that belongs to no single job while the node refuses it for now.
func (e *engine) retryRefused(ctx context.Context, call func() error) error {
	for n := 1; ; n++ {
		err := call()
		if !e.shouldWait(err) && !isUnavailable(err) {
			return err
		}
		if err := e.waitAfterRefusal(ctx, n, err); err != nil {
			return err
		}
	}
}

// isUnavailable reports whether the node cannot answer now, and no operator has to act.
func isUnavailable(err error) bool {
	e, ok := errors.AsType[*jobs.Error](err)
	return ok && e.Code == jobs.CodeUnavailable && e.RetryAfter < client.MaxRetryAfter
}
