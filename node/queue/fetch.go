package queue

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lease"
	peersync "workmanager/sync"
)

// A connected pair leases its hash jobs in one order: a waiting job moves to the node at which a worker asks for it.

const (
	// peerTimeout bounds how long the peer delays a lease or a report. After a failed fetch, this node leases alone for
	// as long again.
	peerTimeout = 800 * time.Millisecond
	// maxFetches bounds the concurrent fetches, since one new job at the peer wakes every idle worker.
	maxFetches = 4
	// bulkPeriod is how long a large grant shows that this node's workers are draining small jobs.
	bulkPeriod = 2 * time.Second
)

// sharedLoad returns the load of a peer that serves fetches and forwarded reports. It returns zero, with nil Heads, if
// the peer is away, is behind, or runs 0.9.0.
func (q *Queue) sharedLoad() peersync.Load {
	if q.pair.Paired() {
		if p := q.pair.Peer(); p.LoadFresh && p.Load.Heads != nil {
			return p.Load
		}
	}
	return peersync.Load{}
}

// grantInPairOrder calls grantOrWant, and fetches the peer's jobs until it wants no more.
func (q *Queue) grantInPairOrder(ctx context.Context, w jobs.Worker, c jobs.Capacity) grant {
	var theirs lease.Heads
	if heads := q.sharedLoad().Heads; heads != nil && q.mayFetch() {
		theirs = *heads
	}
	deadline := time.Now().Add(peerTimeout)
	for {
		g := q.grantOrWant(w, c, &theirs)
		if g.outcome != peerComesFirst {
			return g
		}
		theirs = q.fetch(ctx, deadline, g.fetch, theirs)
	}
}

// fetch moves jobs here from a peer whose heads were before. It returns the peer's new heads, or none if this node
// should now lease alone.
func (q *Queue) fetch(ctx context.Context, deadline time.Time, f peersync.Fetch, before lease.Heads) lease.Heads {
	var none lease.Heads
	callCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case q.fetchSlots <- struct{}{}:
		defer func() { <-q.fetchSlots }()
	case <-callCtx.Done():
		return none
	}
	if !q.mayFetch() {
		return none
	}
	moved, after, err := q.pair.Fetch(callCtx, f)
	switch {
	case ctx.Err() != nil:
		// The worker has disconnected; the peer is not at fault.
	case err != nil:
		q.pauseFetches(peerTimeout)
	case moved == 0 && after == before, moved == 0 && after == none:
		q.pauseFetches(stepInterval)
	default:
		return after
	}
	return none
}

func (q *Queue) pauseFetches(d time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.fetchAt = time.Now().Add(d)
}

func (q *Queue) mayFetch() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !time.Now().Before(q.fetchAt)
}

// GiveWanted serves the peer's fetch. See sync.HashQueue.
func (q *Queue) GiveWanted(ctx context.Context, to string, f peersync.Fetch) (int, lease.Heads, error) {
	var held []jobs.LeaseRef
	var heads lease.Heads
	q.mu.Lock()
	now := q.now()
	switch {
	case len(q.rollbacks) > 0 || len(f.Wants) == 0:
		// A job must not move while its row has a checkpoint that was rolled back.
	case f.IsIdle && q.isDrainingTinyJobs(now):
		// Moving these would only delay them, and nothing at the peer can overtake them.
		held = q.table.TakeForTransfer(now, to, f.Wants[0].Jobs, stealMinIterations)
	default:
		for _, want := range f.Wants {
			held = append(held, q.table.TakeWanted(now, to, want)...)
		}
		heads = q.table.Heads()
	}
	q.mu.Unlock()
	moved, err := q.transfer(ctx, to, held)
	return len(moved), heads, err
}

// isDrainingTinyJobs reports whether this node's workers are leasing in bulk, and the next job is too small to be worth
// moving. q.mu must be held.
func (q *Queue) isDrainingTinyJobs(now time.Time) bool {
	top, _ := q.table.WaitingBy()
	isTiny := top >= 0 && q.table.Heads()[top].Left < stealMinIterations
	return isTiny && now.Sub(q.bulkGrantAt).Abs() < bulkPeriod
}
