package queue

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lease"
)

const (
	// sweptTopic asks whether the peer has swept its jobs. The argument is a sweptQuery, and the reply is the head of
	// the peer's feed.
	sweptTopic = "swept"
	// confirmInterval is how often the peer is asked, until it confirms.
	confirmInterval = 200 * time.Millisecond
)

// sweptQuery has the checksum of the caller's quarantines, and the head of its feed after its sweep.
type sweptQuery struct {
	Sum  jobs.QuarantineSum `json:"sum"`
	Head jobs.LSeq          `json:"head"`
}

// Sweep restarts the matching chains of this node whose checkpoint has an unknown author. See verify.Host.
func (q *Queue) Sweep(ctx context.Context, match func(jobs.Job) bool) error {
	if err := q.saveRollbacks(ctx); err != nil {
		return err
	}
	var rollbacks []lease.Rollback
	err := q.store.JobTable.EachCheckpointed(ctx, func(j jobs.Job) {
		q.mu.Lock()
		defer q.mu.Unlock()
		if match(j) && !q.table.KnowsAuthors(j) {
			to := jobs.Progress{Done: 1, Value: j.V1}
			rollbacks = append(rollbacks, lease.Rollback{ID: j.ID, V1: j.V1, Iterations: j.Iterations, From: j.Checkpoint.Done, To: to, Seen: j.Restarts})
		}
	})
	if err != nil {
		return err
	}
	q.mu.Lock()
	for _, b := range rollbacks {
		q.rollbacks = append(q.rollbacks, rollback{Rollback: b})
	}
	q.mu.Unlock()
	return q.saveRollbacks(ctx)
}

// confirmSweep ends a sweep once both nodes have swept their jobs, and have read each other's rows since. No job
// with a quarantined worker's progress can then be in flight.
func (q *Queue) confirmSweep(ctx context.Context) error {
	_, sum := q.Quarantines()
	if !q.verifier.IsSweeping() || !q.verifier.HasSwept(sum) {
		return nil
	}
	if q.pair.Paired() && !q.hasPeerSwept(ctx, sum) {
		return nil
	}
	return q.verifier.EndSweep(ctx, sum)
}

func (q *Queue) hasPeerSwept(ctx context.Context, sum jobs.QuarantineSum) bool {
	head, err := queryPeer[jobs.LSeq](ctx, q, sweptTopic, sweptQuery{sum, q.store.JobTable.Head()})
	return err == nil && q.awaitWholeFeed(ctx, head)
}

func (q *Queue) serveSwept(ctx context.Context, query sweptQuery) (jobs.LSeq, error) {
	if !q.verifier.HasSwept(query.Sum) || !q.awaitWholeFeed(ctx, query.Head) {
		return 0, jobs.Errorf(jobs.CodeUnavailable, "the quarantine is not enforced yet")
	}
	return q.store.JobTable.Head(), nil
}

// awaitWholeFeed waits briefly for the peer's feed up to head, and reports whether no row is unread. A row that has
// changed again is beyond head.
func (q *Queue) awaitWholeFeed(ctx context.Context, head jobs.LSeq) bool {
	if !q.pair.ReadTo(ctx, head) {
		return false
	}
	c := q.store.Replica.Reading().Cursor
	return c.At >= c.SeenHead && !c.Refilling()
}
