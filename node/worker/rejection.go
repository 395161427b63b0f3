package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/web/client"
)

const (
	// instanceRejectionLimit is how long the rejected worker of an EC2 instance keeps trying: long enough
	// for both nodes to have refreshed their list of instances.
	instanceRejectionLimit = 90 * time.Second
	// tokenRejectionLimit is how long a worker with a fixed token retries its first authentication:
	// long enough for the nodes to load a new token.
	tokenRejectionLimit = 15 * time.Second
)

// source grants leases (Source), relays the nodes' commands (Director) and reports whether the worker is barred from
// leases (Suspect). A wrapper must implement all three, or a worker would miss the command to finish and exit.
type source interface {
	hashworker.Source
	hashworker.Director
	hashworker.Suspect
}

// rejectionWatcher is a source that stops the worker once the nodes have rejected it for so long
// that a retry is pointless: an instance must not keep running, and a mistyped token must be
// reported.
type rejectionWatcher struct {
	source
	now           func() time.Time
	stop          func(error)
	limit         time.Duration // 0 means no limit
	untilAccepted bool          // the limit applies only until the first successful request

	mu          sync.Mutex // guards the rest
	since       time.Time  // time of the first of the consecutive rejections
	rejection   error      // the latest rejection
	connErr     error      // the latest connection error
	wasAccepted bool       // a request has succeeded
}

// Lease implements hashworker.Source and records the outcome of the request.
func (r *rejectionWatcher) Lease(ctx context.Context, w jobs.Worker, c jobs.Capacity) ([]jobs.Lease, error) {
	leases, err := r.source.Lease(ctx, w, c)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch code := jobs.CodeOf(err); {
	case err == nil:
		r.since, r.rejection, r.wasAccepted = time.Time{}, nil, true
	case code == jobs.CodeForbidden || code == jobs.CodeAuth:
		r.rejection = fmt.Errorf("the nodes refuse this worker: %w", err)
		if r.since.IsZero() {
			r.since = r.now()
		} else if r.limit > 0 && r.now().Sub(r.since) >= r.limit && !(r.untilAccepted && r.wasAccepted) {
			r.stop(r.rejection)
		}
	case errors.Is(err, client.ErrUnreachable):
		r.rejection, r.connErr = nil, err
	}
	return leases, err
}

// cutoffError returns the error with which the worker gives up after timeout has passed without a successful request.
func (r *rejectionWatcher) cutoffError(timeout time.Duration) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.rejection, fmt.Errorf("giving up after %s: %w", timeout, cmp.Or(r.connErr, client.ErrUnreachable)))
}
