package fleet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/node/service/keys"
	"workmanager/web/server"
)

const (
	// maxAdmitted bounds admission.admitted. The bound is larger than any fleet.
	maxAdmitted = 4 * ec2.MaxWorkers
	// admitTimeout bounds the request to EC2.
	admitTimeout = 5 * time.Second
	admitRetry   = 5 * time.Second
)

// admission authenticates the workers on EC2 instances, which start without a secret.
type admission struct {
	// checkOwned returns an error if the instance must be rejected. See ec2.Scheduler.Admit.
	checkOwned func(id string, slot int, from netip.Addr) error
	// terminatesOnShutdown reports whether the instance terminates on shutdown.
	terminatesOnShutdown func(ctx context.Context, id string) (bool, error)
	keys                 *keys.Keys
	log                  *slog.Logger

	mu       sync.Mutex      // guards admitted
	admitted map[string]bool // instances that have passed checkShutdownBehavior
}

var _ server.Instances = (*admission)(nil)

// Admit returns a credential for the worker on an instance. See server.Instances.
func (a *admission) Admit(ctx context.Context, instance string, slot int, from netip.Addr) (string, time.Time, error) {
	if err := a.checkOwned(instance, slot, from); err != nil {
		a.log.Debug("instance rejected", "instance", instance, "from", from, "err", err)
		return "", time.Time{}, err
	}
	if err := a.checkShutdownBehavior(ctx, instance); err != nil {
		return "", time.Time{}, err
	}
	text, expiresAt, ok := a.keys.EnrolInstance(instance)
	if !ok {
		return "", time.Time{}, fmt.Errorf("give instance %s a credential: no key of the pair can sign it", instance)
	}
	a.log.Debug("instance authenticated", "instance", instance, "from", from)
	return text, expiresAt, nil
}

// checkShutdownBehavior rejects an instance that would only stop on shutdown, and so would still cost money.
// If the node may not read that setting, it admits the instance with one warning: the check guards cost, not identity.
func (a *admission) checkShutdownBehavior(ctx context.Context, id string) error {
	a.mu.Lock()
	known := a.admitted[id]
	a.mu.Unlock()
	if known {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	yes, err := a.terminatesOnShutdown(ctx, id)
	switch {
	case errors.Is(err, awscloud.ErrAttributeDenied):
		// Only this check is skipped. If the instance stops instead, its volume keeps its data and is billed until a
		// node or teardown terminates it.
		a.log.Warn("instance admitted without checking that it terminates on shutdown; "+
			"allow ec2:DescribeInstanceAttribute in the nodes' IAM role", "instance", id, "err", err)
	case err != nil:
		a.log.Warn("instance rejected for now, its worker retries", "instance", id, "err", err)
		return jobs.Errorf(jobs.CodeUnavailable, "cannot determine whether instance %s terminates when it powers off", id).Retry(admitRetry)
	case !yes:
		a.log.Error("instance rejected: powering it off would only stop it, and a stopped instance still costs money; its shutdown behaviour was changed", "instance", id)
		return jobs.Errorf(jobs.CodeForbidden, "instance %s would be stopped, not terminated, when it powers off: its shutdown behaviour must be terminate", id)
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.admitted) >= maxAdmitted || a.admitted == nil {
		a.admitted = map[string]bool{}
	}
	a.admitted[id] = true
	return nil
}
