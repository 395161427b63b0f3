package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/jobs/worker"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// identityTimeout bounds reading the identity of the instance.
	identityTimeout = time.Minute
	// refusedTimeout is how long a rejected worker keeps trying: long enough for both
	// nodes to have refreshed their list of instances.
	refusedTimeout = 90 * time.Second
	// strangerTimeout is how long a worker with a fixed token retries its first authentication:
	// long enough for the nodes to load a new token.
	strangerTimeout = 15 * time.Second
)

// onInstance sets up cfg and cl for the instance it runs on: the instance ID is the
// worker's name, and the nodes authenticate the instance.
func onInstance(c *cli.Context, log *slog.Logger, cfg *worker.Config, cl *client.Client) error {
	if cl.Token != "" || c.IsSet("name") {
		return usagef("--ec2 cannot be used with --name or --token: the nodes authenticate the instance itself")
	}
	ctx, cancel := context.WithTimeout(c.Context, identityTimeout)
	defer cancel()
	id, slot, err := awscloud.NewNotices(0).Identity(ctx)
	if err != nil {
		return err
	}
	cfg.Name, cl.Worker, cl.Instance = id, id, &api.EnrolInstanceRequest{Instance: id}
	if slot >= 0 {
		cl.Instance.Slot = &slot
	}
	log.Info("running on an EC2 instance", "instance", id, "slot", slot)
	return nil
}

// directed is a Source that also passes on the scheduler's orders.
// All of it passes through a refusable, or no instance would ever be drained.
type directed interface {
	worker.Source
	worker.Director
	worker.Suspect
}

var _ directed = (*refusable)(nil)

// refusable is a Source that ends the worker once the nodes have rejected it for so
// long that a retry is pointless: an instance must not keep running, and a mistyped
// token must be reported.
type refusable struct {
	directed
	now   func() time.Time
	end   func(error)
	most  time.Duration // 0 means no limit
	first bool          // the limit applies only until the first successful request

	mu    sync.Mutex // guards the rest
	since time.Time  // of the first refusal in a row
	last  error      // the latest refusal
	away  error      // the latest connection error
	in    bool       // a request has succeeded
}

// Lease passes on, and counts refusals. See worker.Source.
func (r *refusable) Lease(ctx context.Context, w jobs.Worker, c jobs.Capacity) ([]jobs.Lease, error) {
	leases, err := r.directed.Lease(ctx, w, c)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch refused := jobs.CodeOf(err) == jobs.CodeForbidden || jobs.CodeOf(err) == jobs.CodeAuth; {
	case err == nil:
		r.since, r.last, r.in = time.Time{}, nil, true
	case !refused:
		if errors.Is(err, client.ErrUnreachable) {
			r.last, r.away = nil, err
		}
	case r.since.IsZero():
		r.since, r.last = r.now(), err
	default:
		r.last = err
		if r.most > 0 && r.now().Sub(r.since) >= r.most && !(r.first && r.in) {
			r.end(refusedBy(err))
		}
	}
	return leases, err
}

// refusal returns why the nodes reject the worker, nil if they do not.
func (r *refusable) refusal() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		return nil
	}
	return refusedBy(r.last)
}

// unreachable returns the last connection error, nil if all calls were answered.
func (r *refusable) unreachable() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.away
}

func refusedBy(err error) error { return fmt.Errorf("the nodes refuse this worker: %w", err) }
