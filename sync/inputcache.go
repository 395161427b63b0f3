package sync

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
)

// InputCache is the part of a store that keeps the inputs of failed jobs for a retry. A failed job is
// replicated without its blobs (input and attached files), so this file fetches the blobs separately.
type InputCache interface {
	// UncachedJobs returns up to limit failed jobs whose inputs are to be fetched, and their total.
	UncachedJobs(limit int) (ids []jobs.ID, total int)
	// HasAllInputs reports whether it is known that no inputs are to be fetched.
	HasAllInputs() bool
	// CacheInputs stores the missing inputs of a failed job, and does nothing if fetch returns
	// fs.ErrNotExist.
	CacheInputs(ctx context.Context, id jobs.ID, fetch func(jobs.Content) (io.ReadCloser, error)) error
}

// maxInputFetches is the number of failed jobs whose inputs are fetched concurrently.
const maxInputFetches = 8

// FetchInputs copies the missing input and files of a failed job from the peer. Blobs that the peer
// lacks too cause no error.
func (b *blobFetcher) FetchInputs(ctx context.Context, id jobs.ID) error {
	if b.inputs == nil {
		return nil
	}
	return b.inputs.CacheInputs(ctx, id, func(c jobs.Content) (io.ReadCloser, error) {
		body, err := b.Content(ctx, id, c)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			err = jobs.Errorf(jobs.CodeUnavailable, "the input of job %s is not on this node and may be on the other one: %s", id, b.peer.Unasked()).Retry(time.Second)
		}
		return body, err
	})
}

// cacheInputs fetches the inputs of failed jobs until ctx ends.
func (b *blobFetcher) cacheInputs(ctx context.Context) {
	for b.inputs != nil && ctx.Err() == nil {
		ids, _ := b.inputs.UncachedJobs(maxInputFetches)
		if len(ids) == 0 || !b.peer.Connected() {
			_ = ctxtime.Sleep(ctx, roundsInterval)
			continue
		}
		var all sync.WaitGroup
		for _, id := range ids {
			all.Go(func() {
				if err := b.FetchInputs(ctx, id); err != nil && ctx.Err() == nil {
					b.mon.warn("input", "cannot copy the input of a failed job from the peer; will retry", "job", id, "err", err)
					_ = ctxtime.Sleep(ctx, roundsInterval)
				}
			})
		}
		all.Wait()
	}
}

// startCaching records that the inputs of failed jobs are fetched from now on.
func (co *core) startCaching() {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.isCaching = co.inputs != nil
}

// isComplete reports whether this node has caught up with the peer. After a start, that includes fetching the inputs of
// failed jobs. Otherwise an operator might replace the peer's disk while it has their only copy. mu is held.
func (co *core) isComplete() bool {
	if !co.hasCaughtUp() {
		return false
	}
	co.isCacheFilled = co.isCacheFilled || !co.isCaching || co.inputs.HasAllInputs()
	return co.isCacheFilled
}
