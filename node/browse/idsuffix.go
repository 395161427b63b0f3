package browse

import (
	"context"
	"time"

	"workmanager/jobs"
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
	ids, err := b.Store.Browser.IDsWithSuffix(scan, suffix, jobs.ViewOf(ctx), maxIDSuffixJobs)
	if err != nil && scan.Err() != nil && ctx.Err() == nil {
		return nil, jobs.Errorf(jobs.CodeUnavailable, "the search by short ID timed out after %v; give the whole ID", idSuffixTimeout)
	}
	if err != nil {
		return nil, err
	}
	var found []jobs.View
	for _, id := range ids {
		v, err := b.Queue.Job(ctx, id, 0)
		if jobs.CodeOf(err) == jobs.CodeNotFound { // a registry row, or deleted since the scan
			continue
		}
		if err != nil {
			return nil, err
		}
		found = append(found, v)
	}
	return found, nil
}
