package hashjobs

import (
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	peersync "workmanager/sync"
)

// A connected pair leases its hash jobs in one order: a waiting job moves to the node at which a worker asks for it.
// A share of the jobs behind it moves too, since each fetch costs a round trip and two commits.

const (
	// peerTimeout bounds how long the peer delays a lease or a report. After a slow or failed fetch, this node leases alone for
	// as long again.
	peerTimeout = 800 * time.Millisecond
	// fetchTimeout bounds a fetch, which continues when its workers stop waiting.
	fetchTimeout = 5 * time.Second
	// maxMovedAhead bounds the jobs of a fetch, unless its worker wants more.
	maxMovedAhead = 2048
	// firstMovedAhead replaces it after aheadPeriod without such a move, when the workers may only be arriving.
	firstMovedAhead = 256
	aheadPeriod     = 2 * time.Minute
	// bulkPeriod is how long a large grant shows that this node's workers are draining small jobs.
	bulkPeriod = 2 * time.Second
)

// stealMinIterations is the size of the smallest job that the peer may steal while this node has workers. A smaller job
// costs more to move than to compute here.
const stealMinIterations = 1000

// peerHeads returns the heads of the peer's queues, or none if it serves no fetches.
func (l *leaser) peerHeads() hashlease.Heads {
	reported := sharedLoad(l.pair).Heads
	if reported == nil {
		return hashlease.Heads{}
	}
	return l.fetcher.withGiven(*reported)
}

// grantInPairOrder calls grantOrWant, and waits for the peer's jobs until it wants no more.
func (l *leaser) grantInPairOrder(ctx context.Context, w jobs.Worker, c jobs.Capacity) grant {
	theirs := l.peerHeads()
	g := l.grantOrWant(w, c, &theirs)
	if g.outcome != peerComesFirst {
		return g
	}

	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	for g.outcome == peerComesFirst {
		theirs = g.fetch.wait(ctx)
		g = l.grantOrWant(w, c, &theirs)
	}
	return g
}

// GiveWanted serves the peer's fetch. See sync.HashQueue.
func (l *leaser) GiveWanted(ctx context.Context, to string, f peersync.Fetch) (int, hashlease.Heads, error) {
	var held []jobs.LeaseRef
	var heads hashlease.Heads
	theirCores := max(int(sharedLoad(l.pair).Workers), 1)

	l.mu.Lock()
	now := l.now()
	switch {
	case len(l.rollbacks) > 0 || len(f.Wants) == 0:
		// A job must not move while its row has a checkpoint that was rolled back.
	case f.IsIdle && l.isDrainingTinyJobs():
		// Moving these would only delay them, and nothing at the peer can overtake them.
		held = l.table.TakeForTransfer(now, to, f.Wants[0].Jobs, stealMinIterations)
	default:
		held = l.takeWanted(now, to, f.Wants, theirCores)
		heads = l.table.Heads()
	}
	l.mu.Unlock()

	moved, err := l.transfer(ctx, to, held)
	return len(moved), heads, err
}

// takeWanted selects the wanted jobs, and the peer's share of those behind them. l.mu must be held.
func (l *leaser) takeWanted(now time.Time, to string, wants []hashlease.Want, theirCores int) (held []jobs.LeaseRef) {
	share := float64(theirCores) / float64(theirCores+l.cores())
	limit := l.fetcher.aheadLimit()

	before := l.table.Heads()
	for _, want := range wants {
		held = append(held, l.table.TakeWanted(now, to, want)...)
		held = append(held, l.table.TakeAhead(now, to, want, share, limit-len(held))...)
	}

	if len(held) > 1 { // the peer leases a single job at once
		l.fetcher.recordGiven(before)
	}
	return held
}

// isDrainingTinyJobs reports whether this node's workers are leasing in bulk, and the next job is too small to be worth
// moving. l.mu must be held.
func (l *leaser) isDrainingTinyJobs() bool {
	top, _ := l.table.WaitingBy()
	isTiny := top >= 0 && l.table.Heads()[top].Left < stealMinIterations
	return isTiny && l.fetcher.isRecent(l.fetcher.bulkGrantAt, bulkPeriod)
}

// transfer commits the new home of the jobs that the table holds for it, and returns those that moved.
func (l *leaser) transfer(ctx context.Context, to string, held []jobs.LeaseRef) ([]jobs.ID, error) {
	if len(held) == 0 {
		return nil, nil
	}
	ids := make([]jobs.ID, len(held))
	for i, ref := range held {
		ids[i] = ref.ID
	}
	moved, err := l.store.JobTable.GiveAway(ctx, ids, to)
	l.mu.Lock()
	defer l.mu.Unlock()
	// Requeue the jobs that did not move. The moved jobs are no longer in the table.
	for _, ref := range held {
		l.releaseLease(ref)
	}
	if err != nil {
		return nil, fmt.Errorf("give jobs to node %s: %w", to, err)
	}
	return moved, nil
}
