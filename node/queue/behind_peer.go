package queue

import (
	"context"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

const (
	// takeOverBatch is how many of the peer's jobs of one priority are taken over ahead of the workers.
	takeOverBatch = 1024
	// restartGrace is how long the peer may be behind before a node without idle workers takes over any of its jobs.
	restartGrace = time.Second
	// takeOverPause follows a round that has taken no job.
	takeOverPause = 200 * time.Millisecond
)

// takeOverFromBehindPeer keeps the peer's oldest waiting jobs of each priority in the lease table, which then orders
// the jobs of both nodes. Taking all at once would add to what the peer has to read. Fetching would not work, since the
// peer may lack the rows, or be unable to commit. Jobs that are running there stay there.
func (q *Queue) takeOverFromBehindPeer(ctx context.Context, peer string, isIdle bool) error {
	state, now := &q.rebalanceState, q.now()
	if state.peerBehindSince.IsZero() {
		state.peerBehindSince = now
	}
	isNeeded := isIdle || now.Sub(state.peerBehindSince).Abs() >= restartGrace
	isPausing := now.Sub(state.fruitlessAt).Abs() < takeOverPause
	if !isNeeded || isPausing || q.store.JobTable.CountsOf(peer).Open == 0 {
		return nil
	}

	state.fruitlessAt = now
	running, err := q.runningAtPeer(ctx)
	if errors.Is(err, peersync.ErrNoPeer) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list the leases of node %s: %w", peer, err)
	}

	for priority := jobs.MaxPriority; priority >= 0; priority-- {
		reserve := &state.reserves[priority]
		*reserve = q.stillWaiting(*reserve)
		if len(*reserve) > takeOverBatch/2 {
			continue
		}

		ids, err := q.oldestWaiting(ctx, peer, priority, running)
		if err != nil {
			return fmt.Errorf("read the jobs of node %s: %w", peer, err)
		}
		if err := q.takeOverJobs(ctx, ids, peer); err != nil {
			return err
		}
		*reserve = append(*reserve, ids...)
		if len(ids) > 0 {
			state.fruitlessAt = time.Time{}
		}
	}
	return nil
}

// oldestWaiting returns up to takeOverBatch open jobs of a home and a priority that are not running.
func (q *Queue) oldestWaiting(ctx context.Context, home string, priority int, running map[jobs.ID]bool) ([]jobs.ID, error) {
	// A page continues into lower priorities, so check first that this one has jobs.
	page, _, err := q.store.JobTable.Open(ctx, home, store.PlaceOf(priority), 1)
	if err != nil || len(page) == 0 || int(page[0].Priority) != priority {
		return nil, err
	}

	page, _, err = q.store.JobTable.Open(ctx, home, store.PlaceOf(priority), takeOverBatch+len(running))
	var ids []jobs.ID
	for i := range page {
		if j := &page[i]; int(j.Priority) == priority && !running[j.ID] {
			ids = append(ids, j.ID)
		}
	}
	return ids[:min(len(ids), takeOverBatch)], err
}

// runningAtPeer returns the hash jobs that the peer has leased.
func (q *Queue) runningAtPeer(ctx context.Context) (map[jobs.ID]bool, error) {
	running := map[jobs.ID]bool{}
	page := peersync.LeasedPage{More: true}
	for page.More {
		var err error
		page, err = q.pair.Leased(ctx, nil, page.Until, takeOverBatch)
		if err != nil {
			return nil, err
		}
		for i := range page.Jobs {
			running[page.Jobs[i].ID] = true
		}
	}
	return running, nil
}
