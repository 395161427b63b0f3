package queue

import (
	"cmp"
	"context"
	"errors"
	"time"

	"workmanager/jobs"
)

const (
	// retentionInterval is how often ended jobs are checked for expiry. A short retention shortens the interval.
	retentionInterval = time.Minute
	// maxRefreshed bounds the open jobs whose retention one check renews.
	maxRefreshed = 60_000
	// minYield is the least part of the history that is deleted early at a time.
	minYield = 0.01
)

// Retain preloads the cache with the newest results. Then, until ctx is done, it deletes the ended jobs that are older
// than the retention period.
func (q *Queue) Retain(ctx context.Context) error {
	if err := q.preloadCache(ctx); err != nil && ctx.Err() == nil {
		q.log.Warn("cannot preload the result cache", "err", err)
	}
	warn := func(msg string, err error) {
		if err != nil && ctx.Err() == nil && q.store.JobTable.Err() == nil {
			q.log.Warn(msg, "err", err)
		}
	}
	tick := time.NewTicker(min(retentionInterval, max(cmp.Or(q.minRetention, q.retention)/4, time.Second/4)))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		warn("cannot delete expired jobs; will retry", q.Expire(ctx))
		warn("cannot erase purged data from free pages; will retry", q.store.JobTable.Tidy(ctx))
		warn("cannot return free pages to the file system; will retry", q.store.JobTable.Reclaim(ctx))
	}
}

// Expire deletes the ended jobs older than the floor, a cutoff time. It advances the floor only on a node without a
// peer. An old open job would hold the floor back, so Expire first restarts the retention of such jobs.
func (q *Queue) Expire(ctx context.Context) error {
	// A full disk may keep the floor from rising, but the jobs below it must still be deleted.
	raiseErr := errors.Join(q.refreshRetention(ctx), q.raiseFloorIfUnpaired(ctx))
	floor, _ := q.store.JobTable.Floor()
	total := 0
	for ctx.Err() == nil {
		dropped, err := q.store.JobTable.Expire(ctx)
		if err != nil {
			return err
		}
		if dropped == 0 {
			break
		}
		total += dropped
		_ = q.store.JobTable.ReleasePages(ctx) // must not stop the deletion; Reclaim tries again and reports the error
	}
	if total > 0 {
		q.log.Info("retention dropped ended jobs", "jobs", total, "retention", q.retention, "before", floor)
	}
	return errors.Join(raiseErr, q.requestRoom(ctx))
}

// requestRoom asks for a higher floor if the database exceeds its share of the disk: if a tenth of the database is too
// much, the oldest tenth of the history is to go.
func (q *Queue) requestRoom(ctx context.Context) error {
	if q.minRetention == 0 {
		return nil
	}
	start, err := q.store.JobTable.HistoryStart(ctx)
	if err != nil {
		return err
	}
	// If the floor has just risen, the size includes jobs that are about to be deleted. If the peer raises it later,
	// nothing is deleted twice: only this goroutine deletes jobs, and the request is a time that counts from start.
	if hasExpired, err := q.store.JobTable.HasEndedBefore(ctx, start); hasExpired || err != nil {
		return err
	}
	var wanted time.Time
	if u := q.store.JobTable.Usage(); u.Used > u.Share && !start.IsZero() {
		excess := max(float64(u.Used-u.Share)/float64(u.Used), minYield)
		wanted, err = q.store.JobTable.CutHistory(ctx, start, excess)
	}
	q.pair.WantFloor(wanted)
	return err
}

// refreshRetention restarts the retention of the open jobs that are over half as old as the floor is, or should be.
func (q *Queue) refreshRetention(ctx context.Context) error {
	if !q.pair.MayRefresh() {
		return nil
	}
	now := q.now()
	age := now.Sub(q.pair.TargetFloor())
	if floor, _ := q.store.JobTable.Floor(); q.minRetention > 0 {
		age = max(min(age, now.Sub(floor)), q.minRetention)
	}
	_, err := q.store.Replica.Refresh(ctx, now.Add(-age/2), maxRefreshed)
	return err
}

// raiseFloorIfUnpaired raises the floor of a node without a peer, but only if its history begins before the target.
// Otherwise a new, empty node would raise its floor too. If a restored node then joined it, that node's open jobs from
// before the floor would fail.
func (q *Queue) raiseFloorIfUnpaired(ctx context.Context) error {
	start, err := q.store.JobTable.HistoryStart(ctx)
	if err != nil || start.IsZero() || !start.Before(q.pair.TargetFloor()) {
		return err
	}
	return q.pair.RaiseAlone(ctx)
}

func (q *Queue) preloadCache(ctx context.Context) error {
	if q.cache.max == 0 {
		return nil
	}
	return q.cache.preload(func(put func(jobs.Job)) error { return q.store.ResultQueue.Recent(ctx, q.cache.max, put) })
}
