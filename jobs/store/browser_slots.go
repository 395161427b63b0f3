package store

import (
	"context"
	"sync"

	"workmanager/jobs"
)

// The numbers of concurrent browsing requests. A scan may read every job, or summarize all runs. A lookup reads only
// tallies and a bounded number of jobs. Workers and autoscalers depend on lookups, which therefore never wait for scans.
const (
	scanSlots   = 2
	lookupSlots = 3
)

// slotPool is a semaphore of which no client can hold all slots.
type slotPool struct {
	all     chan struct{}
	byOwner sync.Map // a chan struct{} for each client
}

// Admit waits for a slot for a scan or a lookup, or until ctx is done. A request that lists or counts jobs holds one slot
// while it reads, so that such requests never occupy the connections that leases and replication need.
func (s *Browser) Admit(ctx context.Context, isScan bool) (release func(), _ error) {
	pool := &s.lookups
	if isScan {
		pool = &s.scans
	}
	own := make(chan struct{}, cap(pool.all)-1)
	if owner := jobs.OwnerOf(ctx); owner != "" {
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
