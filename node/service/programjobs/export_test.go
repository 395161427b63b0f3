package programjobs

import "context"

// IdleWaiters returns the number of lease requests that sleep after a search, in queues without a round.
func (d *Dispatcher) IdleWaiters() (n int) {
	d.queues.mu.Lock()
	defer d.queues.mu.Unlock()
	for _, q := range d.queues.of {
		q.mu.Lock()
		if !q.isRunning {
			n += q.idle.Len()
		}
		q.mu.Unlock()
	}
	return n
}

// Step does what the loop of schedules does every second.
func (c *Cron) Step(ctx context.Context) error { return c.step(ctx) }

// Queues returns the number of queues of lease requests, or the size of their index if that is larger.
func (d *Dispatcher) Queues() int {
	d.queues.mu.Lock()
	defer d.queues.mu.Unlock()
	return max(len(d.queues.of), len(d.queues.byKind))
}

// TableSizes returns the number of entries in each table in memory.
func (q *Queue) TableSizes() map[string]int {
	ws, d := q.Workers, q.Dispatcher
	d.claimsMu.Lock()
	defer d.claimsMu.Unlock()
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return map[string]int{
		"offers": len(ws.localOffers), "busy": len(ws.lastActiveAt), "waiting": len(ws.waiting) + len(ws.requests), "records": len(ws.records),
		"holders": len(ws.holders.seenAt), "claims": len(d.claims),
	}
}

// HasRecord reports whether a failure of a worker is recorded.
func (ws *Workers) HasRecord(worker, owner, kind string) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.records[recordKey{worker: worker, owner: owner, kind: kind}] != nil
}

// IsHolder reports whether a worker is known to hold a lease.
func (ws *Workers) IsHolder(ctx context.Context, worker string) bool {
	ws.refreshHolders(ctx, ws.now())
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return !ws.holders.seenAt[worker].IsZero()
}

func (c *Cron) UpdateFailing(ctx context.Context) error { return c.updateFailing(ctx) }

// HoldRequest makes a worker count as waiting for a job of kind k, until end is called.
func (ws *Workers) HoldRequest(worker, owner string) (end func()) {
	a := workerKey{"k", owner, worker}
	ws.beginRequest(a, offer{at: ws.now()})
	return func() { ws.endRequest(a) }
}
