// Package rightstest makes the contexts of workers, for tests that bypass the authentication layer.
package rightstest

import (
	"context"

	"workmanager/jobs/rights"
)

// WithWorker returns the context of an enrolled worker, which may run registered programs. name may be empty.
func WithWorker(ctx context.Context, name string) context.Context {
	r := rights.Of(ctx)
	r.IsEnrolled = true
	r.Worker = name
	return rights.With(ctx, r)
}

// WithFleetWorker is like WithWorker for a worker that the fleet has started, which may run handler programs.
func WithFleetWorker(ctx context.Context, name string) context.Context {
	r := rights.Of(WithWorker(ctx, name))
	r.IsFleetWorker = true
	return rights.With(ctx, r)
}
