package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// This file implements pull.Store for the simulator's in-memory store. s.d is the simulated disk; s.checkOpen fails
// once the node has restarted.

// keyList has the IDs of the results that a consuming pull with an idempotency key returned, and the time of the pull.
type keyList struct {
	ids []jobs.ID
	at  int64
}

// Hold reserves undelivered results of jobs whose home is this node or a node named in others. top is the maximum number.
func (s *memStore) Hold(_ context.Context, _ string, top int, others ...string) (store.Held, error) {
	h := store.Held{N: s.holds.Begin(s.now(), binary.BigEndian.Uint64(s.boot[8:]))}
	for _, home := range append([]string{s.name}, others...) {
		for _, r := range s.d.results.rows {
			if len(h.Results) < top && r != nil && r.job.Home == home && !r.job.Pulled && !r.job.Purged && s.holds.Take(h.N, r.job.ID) {
				h.Results, h.Last = append(h.Results, resultOf(r)), max(h.Last, r.lseq)
			}
		}
	}
	return h, s.checkOpen()
}

func (s *memStore) Peek(_ context.Context, _, home string, top int) (times []int64, err error) {
	for _, r := range s.d.results.rows {
		isPullable := r != nil && !r.job.Pulled && !r.job.Purged
		if isPullable && r.job.Home == cmp.Or(home, s.name) && !s.holds.Held(r.job.ID) {
			times = append(times, micros(r.job.DoneAt))
		}
	}
	slices.Sort(times)
	return times[:min(len(times), top)], s.checkOpen()
}

func resultOf(r *memRow) jobs.Result {
	return jobs.Result{ID: r.job.ID, Value: r.job.Result, Iterations: r.job.Iterations, DoneAt: r.job.DoneAt}
}

func (s *memStore) Renew(n uint64) bool { return s.holds.Renew(s.now(), n) }

func (s *memStore) Release(n uint64) { s.holds.Release(n) }

func (s *memStore) MarkPulled(_ context.Context, ids []jobs.ID) (missing []jobs.ID, err error) {
	err = s.commit(func() {
		for _, id := range ids {
			r, ok := s.d.rows[id]
			if ok {
				if now, changed := r.job.Pull(); changed {
					r = s.put(r, now, r.ext, jobs.ID{}, false)
				}
			}
			if !ok || !r.job.Pulled && !r.job.Purged {
				missing = append(missing, id)
			}
		}
	})
	return missing, err
}

func (s *memStore) PullList(_ context.Context, _, key string) (store.KeyList, error) {
	l, known := s.d.pulls[key]
	return store.KeyList{IDs: l.ids, Known: known}, s.checkOpen()
}

// NotePull records a key's results, and returns the stored list. An existing list is overwritten only if overwrite is set.
func (s *memStore) NotePull(ctx context.Context, _, key string, ids []jobs.ID, overwrite bool) (store.KeyList, error) {
	if err := s.commit(func() {
		if _, known := s.d.pulls[key]; !known || overwrite {
			s.d.pulls[key] = keyList{slices.Clone(ids), micros(s.now())}
		}
	}); err != nil {
		return store.KeyList{}, err
	}
	return s.PullList(ctx, "", key)
}

// ResultsOf returns the results of jobs in the order given. isComplete is false if a job is unknown or not completed.
func (s *memStore) ResultsOf(_ context.Context, ids []jobs.ID) (out []jobs.Result, last jobs.LSeq, isComplete bool, err error) {
	isComplete = true
	for _, id := range ids {
		switch r, ok := s.d.rows[id]; {
		case !ok || r.job.Rank != jobs.Completed && !r.job.Purged:
			isComplete = false
		case !r.job.Purged:
			out, last = append(out, resultOf(r)), max(last, r.lseq)
		}
	}
	return out, last, isComplete, s.checkOpen()
}
