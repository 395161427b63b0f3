package store

import (
	"context"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// The numbers of concurrent browsing requests, for each jobs.ReadCost.
const (
	sortSlots   = 1
	scanSlots   = 2
	lookupSlots = 3
)

// slotPool is a semaphore of which no client can hold all slots, unless there is only one.
type slotPool struct {
	all     chan struct{}
	byOwner sync.Map // a chan struct{} for each client
}

// Admit waits for a slot of the given class, or until ctx is done. A request that lists or counts jobs holds one slot
// while it reads, so that such requests never occupy the connections that leases and replication need.
func (s *Browser) Admit(ctx context.Context, cost jobs.ReadCost) (release func(), _ error) {
	pool := &s.slots[cost]
	own := make(chan struct{}, max(cap(pool.all)-1, 1))
	if owner := rights.OwnerOf(ctx); owner != "" {
		shared, _ := pool.byOwner.LoadOrStore(owner, own)
		own = shared.(chan struct{})
	}
	select {
	case own <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case pool.all <- struct{}{}:
		return func() {
			<-pool.all
			<-own
		}, nil
	case <-ctx.Done():
		<-own
		return nil, ctx.Err()
	}
}
