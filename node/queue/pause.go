package queue

import (
	"context"

	"workmanager/jobs"
)

// FollowPauses makes the pauses in the store count for chains.
func (q *Queue) FollowPauses(ctx context.Context) error {
	pauses, err := q.store.Pauses(ctx)
	if err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	was := q.paused
	if q.paused = pauses.Of(jobs.ChainKind) != nil; was && !q.paused {
		q.available(1)
	}
	return nil
}
