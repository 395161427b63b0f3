package hashjobs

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

// retainer deletes old jobs.
type retainer struct {
	*deps
	retention, minRetention time.Duration // see Config
	cache                   *cache
}

// Retain preloads the cache with the newest results. Then, until ctx is done, it deletes the ended jobs that are older
// than the retention period.
func (r *retainer) Retain(ctx context.Context) error {
	if err := r.preloadCache(ctx); err != nil && ctx.Err() == nil {
		r.log.Warn("cannot preload the result cache", "err", err)
	}
	warn := func(msg string, err error) {
		if err != nil && ctx.Err() == nil && r.store.JobTable.Err() == nil {
			r.log.Warn(msg, "err", err)
		}
	}
	tick := time.NewTicker(min(retentionInterval, max(cmp.Or(r.minRetention, r.retention)/4, time.Second/4)))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		warn("cannot delete expired jobs; will retry", r.Expire(ctx))
		warn("cannot erase purged data from free pages; will retry", r.store.JobTable.Tidy(ctx))
		warn("cannot return free pages to the file system; will retry", r.store.JobTable.Reclaim(ctx))
	}
}

// Expire deletes the ended jobs older than the floor, a cutoff time. It advances the floor only on a node without a
// peer. An old open job would hold the floor back, so Expire first restarts the retention of such jobs.
func (r *retainer) Expire(ctx context.Context) error {
	// A full disk may keep the floor from rising, but the jobs below it must still be deleted.
	raiseErr := errors.Join(r.refreshRetention(ctx), r.raiseFloorIfUnpaired(ctx))
	floor, _ := r.store.JobTable.Floor()
	total := 0
	for ctx.Err() == nil {
		dropped, err := r.store.JobTable.Expire(ctx)
		if err != nil {
			return err
		}
		if dropped == 0 {
			break
		}
		total += dropped
		_ = r.store.JobTable.ReleasePages(ctx) // must not stop the deletion; Reclaim tries again and reports the error
	}
	if total > 0 {
		r.log.Info("retention dropped ended jobs", "jobs", total, "retention", r.retention, "before", floor)
	}
	return errors.Join(raiseErr, r.requestRoom(ctx))
}

// requestRoom asks for a higher floor if the database exceeds its share of the disk: if a tenth of the database is too
// much, the oldest tenth of the history is to go.
func (r *retainer) requestRoom(ctx context.Context) error {
	if r.minRetention == 0 {
		return nil
	}
	start, err := r.store.JobTable.HistoryStart(ctx)
	if err != nil {
		return err
	}
	// If the floor has just risen, the size includes jobs that are about to be deleted. If the peer raises it later,
	// nothing is deleted twice: only this goroutine deletes jobs, and the request is a time that counts from start.
	if hasExpired, err := r.store.JobTable.HasEndedBefore(ctx, start); hasExpired || err != nil {
		return err
	}
	wanted, err := r.prepareFloor(ctx, start)
	r.pair.WantFloor(wanted)
	return err
}

// prepareFloor returns the floor that would make room, after it has spared the unread jobs below it. It returns the zero
// time if there is room, or if this node may lack jobs that are to be spared.
func (r *retainer) prepareFloor(ctx context.Context, start time.Time) (time.Time, error) {
	u := r.store.JobTable.Usage()
	if _, obstacle := r.pair.MinRetention(); obstacle != "" || u.Used <= u.Share || start.IsZero() {
		return time.Time{}, nil
	}

	excess := max(float64(u.Used-u.Share)/float64(u.Used), minYield)
	floor, err := r.store.JobTable.CutHistory(ctx, start, excess)
	if err == nil {
		err = r.store.Replica.SpareUnread(ctx, floor, r.now().Add(-r.retention))
	}
	if err != nil && jobs.CodeOf(err) != jobs.CodeDiskFull { // on a full disk, only a deletion makes room for any write
		return time.Time{}, err
	}
	return floor, err
}

// refreshRetention restarts the retention of the open jobs that are over half as old as the floor is, or should be.
func (r *retainer) refreshRetention(ctx context.Context) error {
	if !r.pair.MayRefresh() {
		return nil
	}
	now := r.now()
	age := now.Sub(r.pair.TargetFloor())
	if floor, _ := r.store.JobTable.Floor(); r.minRetention > 0 {
		age = max(min(age, now.Sub(floor)), r.minRetention)
	}
	_, err := r.store.Replica.Refresh(ctx, now.Add(-age/2), maxRefreshed)
	return err
}

// raiseFloorIfUnpaired raises the floor of a node without a peer, but only if its history begins before the target.
// Otherwise a new, empty node would raise its floor too. If a restored node then joined it, that node's open jobs from
// before the floor would fail.
func (r *retainer) raiseFloorIfUnpaired(ctx context.Context) error {
	start, err := r.store.JobTable.HistoryStart(ctx)
	if err != nil || start.IsZero() || !start.Before(r.pair.TargetFloor()) {
		return err
	}
	return r.pair.RaiseAlone(ctx)
}

func (r *retainer) preloadCache(ctx context.Context) error {
	if r.cache.max == 0 {
		return nil
	}
	return r.cache.preload(func(put func(jobs.Job)) error { return r.store.ResultQueue.Recent(ctx, r.cache.max, put) })
}
