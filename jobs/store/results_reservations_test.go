package store_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

func TestHold_reservesResultsUntilReleaseOrExpiry(t *testing.T) {
	var ahead atomic.Int64
	start := time.Now()
	s := open(t, store.Options{Now: func() time.Time { return start.Add(time.Duration(ahead.Load())) }})
	mustEnqueue(t, s, storetest.HashJobs(t, 3000, 1))
	hold := func(top, want int) store.Held {
		t.Helper()
		h, err := s.ResultQueue.Hold(t.Context(), "", top)
		if err != nil || len(h.Results) != want {
			t.Fatalf("Hold(%d) = %d results, %v, want %d", top, len(h.Results), err, want)
		}
		return h
	}
	first, second := hold(1200, 1200), hold(1200, 1200)
	rest := hold(1200, 600)
	for _, id := range idsOf(second.Results) {
		if slices.Contains(idsOf(first.Results[:5]), id) {
			t.Fatalf("result %v is in two holds", id)
		}
	}
	hold(10, 0)

	if missing, err := s.ResultQueue.MarkPulled(t.Context(), append(idsOf(first.Results), jobs.ID{1})); err != nil || !slices.Equal(missing, []jobs.ID{{1}}) {
		t.Fatalf("MarkPulled() = %v, %v, want the unknown ID", missing, err)
	}
	s.ResultQueue.Release(first.N)
	hold(10, 0)
	s.ResultQueue.Release(second.N)
	if again := hold(1300, 1200); !slices.Equal(idsOf(again.Results), idsOf(second.Results)) {
		t.Error("released results come back in a different order")
	}

	ahead.Store(int64(store.HoldTTL - time.Second))
	if !s.ResultQueue.Renew(rest.N) || s.ResultQueue.Renew(first.N) {
		t.Error("Renew() must succeed for a live hold and fail for a released hold")
	}
	ahead.Store(int64(store.HoldTTL + time.Second))
	if late := hold(3000, 1200); !slices.Equal(idsOf(late.Results), idsOf(second.Results)) {
		t.Error("the results of the expired hold were not delivered again")
	}
}

func TestHold_concurrentPullsMarkEachResultOnce(t *testing.T) {
	now := time.Now() // no hold expires
	s := open(t, store.Options{DSN: "&_pragma=synchronous(OFF)", Now: func() time.Time { return now }})
	const rounds, each = 12, 100
	var mu sync.Mutex
	times := map[jobs.ID]int{}
	var made atomic.Int64
	var all sync.WaitGroup
	all.Go(func() {
		for range rounds {
			if _, err := s.JobTable.Enqueue(t.Context(), storetest.HashJobs(t, each, 1)); err != nil {
				t.Error(err)
			}
			made.Add(each)
		}
	})
	for i := range 6 {
		all.Go(func() {
			for n := 0; ; n++ {
				whole := made.Load() == rounds*each // read before Hold
				h, err := s.ResultQueue.Hold(t.Context(), "", 7+i)
				if err != nil {
					t.Error(err)
					return
				}
				if n%3 > 0 {
					if _, err := s.ResultQueue.MarkPulled(t.Context(), idsOf(h.Results)); err != nil {
						t.Error(err)
					}
					mu.Lock()
					for _, r := range h.Results {
						times[r.ID]++
					}
					mu.Unlock()
				}
				s.ResultQueue.Release(h.N)
				if whole && s.Counts().Pulled == rounds*each || t.Failed() {
					return
				}
			}
		})
	}
	all.Wait()
	for id, n := range times {
		if n != 1 {
			t.Errorf("result %v was marked %d times", id, n)
		}
	}
	if len(times) != rounds*each {
		t.Errorf("%d results of %d", len(times), rounds*each)
	}
}

func TestNotePull_keepsListUnlessReplaced(t *testing.T) {
	s := open(t, store.Options{})
	a, b := []jobs.ID{{1}, {2}}, []jobs.ID{{3}}
	note := func(ids []jobs.ID, over bool, want []jobs.ID) {
		t.Helper()
		if l, err := s.ResultQueue.NotePull(t.Context(), "me", "key", ids, over); err != nil || !l.Known || !slices.Equal(l.IDs, want) {
			t.Errorf("NotePull(%v, %v) = %+v, %v, want %v", ids, over, l, err, want)
		}
	}
	if l, err := s.ResultQueue.PullList(t.Context(), "me", "key"); err != nil || l.Known {
		t.Errorf("PullList() of an unknown key = %+v, %v", l, err)
	}
	note(a, false, a)
	note(b, false, a)
	note(b, true, b)
	if l, err := s.ResultQueue.PullList(t.Context(), "other", "key"); err != nil || l.Known {
		t.Errorf("PullList() of another client's key = %+v, %v", l, err)
	}
}
