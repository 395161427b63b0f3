package browse

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// Limits of a search by the end of an ID, which no index supports.
const (
	idSuffixTimeout = 2 * time.Second
	maxIDSuffixJobs = 20
)

// JobsWithIDSuffix returns the caller's jobs whose IDs end in suffix, newest first.
func (b *Browser) JobsWithIDSuffix(ctx context.Context, suffix []byte) ([]jobs.View, error) {
	scan, cancel := context.WithTimeout(ctx, idSuffixTimeout)
	defer cancel()
	ids, err := b.Store.Browser.IDsWithSuffix(scan, suffix, rights.ViewOf(ctx), maxIDSuffixJobs)
	if err != nil && scan.Err() != nil && ctx.Err() == nil {
		return nil, jobs.Errorf(jobs.CodeUnavailable, "the search by short ID timed out after %v; give the whole ID", idSuffixTimeout)
	}
	if err != nil {
		return nil, err
	}
	return b.existingJobs(ctx, ids)
}

// NewestJobWithIDSuffix returns the first job of JobsWithIDSuffix, if any. It finds a recent job in a store of any size.
func (b *Browser) NewestJobWithIDSuffix(ctx context.Context, suffix []byte) ([]jobs.View, error) {
	scan, cancel := context.WithTimeout(ctx, idSuffixTimeout)
	defer cancel()
	for n := 0; ; n++ {
		ids, err := b.Store.Browser.NthIDWithSuffix(scan, suffix, rights.ViewOf(ctx), n)
		if err != nil && scan.Err() != nil { // the index of IDs is smaller than the rows, and may still yield an old job
			found, err := b.JobsWithIDSuffix(ctx, suffix)
			return found[:min(len(found), 1)], err
		}
		if err != nil || len(ids) == 0 {
			return nil, err
		}
		if found, err := b.existingJobs(ctx, ids); err != nil || len(found) > 0 {
			return found, err
		}
	}
}

// existingJobs returns the jobs with the given IDs, omitting any that are not found.
func (b *Browser) existingJobs(ctx context.Context, ids []jobs.ID) ([]jobs.View, error) {
	var found []jobs.View
	for _, id := range ids {
		v, err := b.Queue.Job(ctx, id, 0)
		if jobs.CodeOf(err) == jobs.CodeNotFound { // also true of a registry row
			continue
		}
		if err != nil {
			return nil, err
		}
		found = append(found, v)
	}
	return found, nil
}
