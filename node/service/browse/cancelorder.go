package browse

import (
	"context"
	"math"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// This file puts the jobs of a cancel or purge in the order of hashjobs.CompareForCancel.

// sortJobs returns ids in the order of their jobs. A job that this node lacks counts as the oldest.
func (b *Browser) sortJobs(ctx context.Context, ids []jobs.ID, compare func(a, b jobs.View) int) ([]jobs.ID, error) {
	views := make([]jobs.View, len(ids))
	for i, id := range ids {
		row, _, err := b.Commit.Store.Replica.RowOrParked(ctx, id)
		if err != nil {
			return nil, err
		}
		views[i].ID = id
		if row != nil && rights.Sees(ctx, row.Job) {
			views[i].Job = row.Job
		}
	}
	if err := b.Commit.AttachTasks(ctx, views); err != nil {
		return nil, err
	}
	slices.SortStableFunc(views, compare)
	sorted := make([]jobs.ID, len(views))
	for i := range views {
		sorted[i] = views[i].ID
	}
	return sorted, nil
}

// eachPageToCancel calls visit with the jobs that match q, in the order in which to cancel them. A job that visit leaves
// open may be visited twice.
//
// It has no limit on the number of jobs: with the newest first, a job that begins to match during the action would
// take the place of the oldest.
func (b *Browser) eachPageToCancel(ctx context.Context, q jobs.ListQuery, visit func([]jobs.View) error) error {
	all := *q.Filter
	all.Newest = true
	q.Filter = &all
	if all.Waiting == "" && q.State != jobs.StateLeased {
		held := all
		held.Waiting = jobs.WaitHeld
		heldQuery := jobs.ListQuery{State: jobs.StateQueued, Limit: q.Limit, Filter: &held}
		if err := b.eachPage(ctx, heldQuery, math.MaxInt, visit); err != nil {
			return err
		}
	}
	return b.eachPage(ctx, q, math.MaxInt, visit)
}

// includesOpenJobs reports whether a filter with the given state can match jobs that have not ended.
func includesOpenJobs(state jobs.State) bool {
	return state != jobs.StateCompleted && state != jobs.StateFailed && state != jobs.StateCancelled
}
