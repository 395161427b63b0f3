package tasks

import (
	"context"
	"maps"
	"time"
)

// revokeInterval is how often leases are compared with an unchanged quarantine list. A peer of an
// earlier release, or a partitioned peer, still leases jobs to quarantined workers.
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
