package programjobs

import (
	"context"
	"maps"
	"time"
)

// revokeInterval is how often leases are compared with an unchanged list of quarantined workers. A peer that
// is partitioned still leases program jobs to such workers.
const revokeInterval = time.Second

// OrderQuarantine adds or lifts a quarantine; the parameter do says which. It returns after the leases of quarantined
// workers have ended.
func (ws *Workers) OrderQuarantine(ctx context.Context, do, worker, by, reason string) error {
	if err := ws.roster.OrderQuarantine(ctx, do, worker, by, reason); err != nil {
		return err
	}
	return ws.enforceQuarantine(ctx)
}

// enforceQuarantine ends the leases of quarantined workers.
func (ws *Workers) enforceQuarantine(ctx context.Context) error {
	quarantined, now := ws.roster.Quarantined(), ws.now()
	ws.mu.Lock()
	isCurrent := maps.Equal(quarantined, ws.enforced) && now.Sub(ws.enforcedAt).Abs() < revokeInterval
	ws.mu.Unlock()
	if isCurrent || len(quarantined) == 0 {
		return nil
	}
	n, err := ws.leases.RevokeLeases(ctx, ws.roster.IsQuarantined)
	if err != nil {
		return err
	}
	if n > 0 {
		ws.log.Warn("leases of quarantined workers ended", "jobs", n)
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.enforced, ws.enforcedAt = quarantined, now
	return nil
}
