package store

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"workmanager/jobs"
)

// UncachedJobs returns up to limit failed jobs whose inputs must be fetched, and the total number.
func (s *Replica) UncachedJobs(limit int) (ids []jobs.ID, total int) {
	s.blobs.uncached.mu.Lock()
	defer s.blobs.uncached.mu.Unlock()
	for id := range s.blobs.uncached.failures {
		if len(ids) == limit {
			break
		}
		ids = append(ids, id)
	}
	return ids, len(s.blobs.uncached.failures)
}

// HasAllInputs reports whether no failed job's inputs are left to fetch. After a start, it is false until WatchBlobs has checked.
func (s *Replica) HasAllInputs() bool {
	if s.blobs.uncached.isPartial.Load() {
		return false
	}
	_, total := s.UncachedJobs(0)
	return total == 0
}

// CacheInputs fetches and keeps the input and attached files of a failed job.
func (s *Replica) CacheInputs(ctx context.Context, id jobs.ID, fetch func(jobs.Content) (io.ReadCloser, error)) (err error) {
	defer func() { s.blobs.uncached.finish(id, err) }()
	t, found, err := s.task(ctx, id)
	if err != nil {
		return err
	}
	isKept := !t.Due.IsZero() // an ended job has a deadline only while this node keeps its blobs
	if !found || t.Phase != jobs.Over || isKept || len(t.inputSums()) == 0 {
		return nil // the job was deleted or retried meanwhile, or lacks nothing
	}

	row, err := s.Version(ctx, id)
	if err != nil {
		return err
	}
	if row == nil || row.Brief == nil || row.Job.Rank != jobs.Failed || row.Job.Missing {
		return nil // only a retry needs the inputs, and a job whose input is lost must be submitted again
	}

	var inputs []jobs.Upload
	for _, c := range row.Brief.Inputs() {
		held, err := s.blobs.holdOrFetch(ctx, &t, c, fetch)
		if errors.Is(err, fs.ErrNotExist) {
			if damage := s.blobs.describeDamage(c); damage != "" {
				s.blobs.recordLostJob(id, "its input "+damage+noOtherCopy)
			}
			return nil // a retry of the job will report the loss
		}
		if err != nil {
			return err
		}
		defer held.Release()
		s.blobs.damage.recordReplacement(c.Sum)
		inputs = append(inputs, &Upload{held})
	}
	return s.blobs.KeepInputs(ctx, id, inputs)
}
