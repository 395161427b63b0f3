package tasks

import (
	"context"
	"maps"
	"time"
)

// revokeInterval is how often leases are compared with an unchanged list of quarantined (barred) workers.
// The other node, if partitioned or of an earlier release, still leases program jobs to such workers.
const revokeInterval = time.Second

// OrderQuarantine adds or lifts a quarantine, and returns after the worker's leases have ended.
func (t *Tasks) OrderQuarantine(ctx context.Context, do, worker, by, reason string) error {
	if err := t.cfg.Workers.OrderQuarantine(ctx, do, worker, by, reason); err != nil {
		return err
	}
	return t.enforceQuarantine(ctx)
}

// enforceQuarantine ends the leases of quarantined workers.
func (t *Tasks) enforceQuarantine(ctx context.Context) error {
	quarantined, now := t.cfg.Workers.Quarantined(), t.cfg.Now()
	t.mu.Lock()
	isCurrent := maps.Equal(quarantined, t.enforced) && now.Sub(t.enforcedAt).Abs() < revokeInterval
	t.mu.Unlock()
	if isCurrent || len(quarantined) == 0 {
		return nil
	}
	n, err := t.cfg.Store.RevokeLeases(ctx, t.cfg.Workers.IsQuarantined)
	if err != nil {
		return err
	}
	if n > 0 {
		t.cfg.Log.Warn("leases of quarantined workers ended", "jobs", n)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.enforced, t.enforcedAt = quarantined, now
	return nil
}
