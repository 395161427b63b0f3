package store_test

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// TestOwned: one owner is shown its own jobs, all of them and no others, in
// every list, page by page; results likewise.
func TestOwned(t *testing.T) {
	tier.Slow(t)
	s := open(t, store.Options{})
	rng := rand.New(rand.NewPCG(1, 2))
	batch := storetest.HashJobs(t, 400, 50)
	for i := range batch {
		batch[i].Owner = owners[rng.IntN(3)]
		batch[i].Priority = uint8(rng.IntN(3))
		if rng.IntN(5) == 0 {
			batch[i].Rank, batch[i].Result = jobs.Completed, jobs.Value{9}
		}
		if rng.IntN(9) == 0 {
			batch[i], _ = batch[i].Keeping(3)
		}
	}
	mustEnqueue(t, s, batch)
	var facts []store.Fact
	for i := range batch {
		switch id := batch[i].ID; rng.IntN(8) {
		case 0:
			facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("no", at()) }})
		case 1:
			facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }})
		case 2, 3:
			facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Complete(jobs.Value{7}, at()) }})
		case 4:
			facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) }})
		}
	}
	rng.Shuffle(len(facts), func(i, j int) { facts[i], facts[j] = facts[j], facts[i] })
	mustRecord(t, s, facts)
	everything := storetest.AllJobs(t, s)
	for _, owner := range []string{"alice", "bob", "nobody"} {
		for _, state := range []jobs.State{"", jobs.StateQueued, jobs.StateCompleted, jobs.StateFailed, jobs.StateCancelled} {
			var want []jobs.ID
			for _, j := range everything {
				if j.Owner == owner && (state == "" || jobs.StateOf(j.Rank, false) == state) {
					want = append(want, j.ID)
				}
			}
			for _, limit := range []int{1, 7, 1000} {
				var got []jobs.Row
				for after := ""; ; {
					page, next, more, err := s.JobTable.List(t.Context(), "a", jobs.ListQuery{Owner: owner, State: state, Limit: limit, After: after})
					if err != nil {
						t.Fatalf("List(%s, %q) after %q = %v", owner, state, after, err)
					}
					if len(page) > limit || more && len(page) < limit {
						t.Fatalf("List(%s, %q) = %d jobs of %d, more %v", owner, state, len(page), limit, more)
					}
					got, after = append(got, page...), next
					if !more {
						again, _, more, err := s.JobTable.List(t.Context(), "a", jobs.ListQuery{Owner: owner, State: state, Limit: limit, After: after})
						if err != nil || len(again) > 0 || more {
							t.Errorf("List(%s, %q) behind the end = %d jobs, more %v, %v", owner, state, len(again), more, err)
						}
						break
					}
				}
				var ids []jobs.ID
				for i, r := range got {
					ids = append(ids, r.Job.ID)
					if i > 0 && state != jobs.StateCompleted && got[i-1].Job.CreatedAt.After(r.Job.CreatedAt) {
						t.Errorf("List(%s, %q): %v before %v", owner, state, got[i-1].Job.CreatedAt, r.Job.CreatedAt)
					}
				}
				sorted(ids)
				sorted(want)
				if !slices.Equal(ids, want) {
					t.Errorf("List(%s, %q) by %d: %d jobs, want %d", owner, state, limit, len(ids), len(want))
				}
			}
		}
		var want []jobs.ID
		for _, j := range everything {
			if j.Owner == owner && j.Rank == jobs.Completed && !j.Purged {
				want = append(want, j.ID)
			}
		}
		sorted(want)
		var got []jobs.ID
		for after := ""; ; {
			page, err := s.ResultQueue.Results(t.Context(), jobs.ResultsQuery{Owner: owner, Limit: 3, After: after})
			if err != nil {
				t.Fatal(err)
			}
			got, after = append(got, idsOf(page.Results)...), page.Cursor
			if !page.More {
				break
			}
		}
		sorted(got)
		newest, err := s.ResultQueue.Newest(t.Context(), owner, 1000)
		if err != nil {
			t.Fatal(err)
		}
		pulled := idsOf(newest)
		sorted(pulled)
		if !slices.Equal(got, want) || !slices.Equal(pulled, want) {
			t.Errorf("%s: %d results, %d newest, want %d of each", owner, len(got), len(pulled), len(want))
		}
	}
}

func sorted(ids []jobs.ID) {
	slices.SortFunc(ids, func(a, b jobs.ID) int { return slices.Compare(a[:], b[:]) })
}

// TestOwnedConsume: results are handed out to their owner alone, and a key is
// its owner's.
func TestOwnedConsume(t *testing.T) {
	s := open(t, store.Options{})
	batch := storetest.HashJobs(t, 30, 1)
	for i := range batch {
		batch[i].Owner = owners[i%3]
	}
	mustEnqueue(t, s, batch)
	for _, owner := range owners[1:] {
		first, err := consume(t.Context(), s.ResultQueue, owner, 4, "key")
		again, err2 := consume(t.Context(), s.ResultQueue, owner, 4, "key")
		if err := errors.Join(err, err2); err != nil || len(first) != 4 || !slices.Equal(idsOf(first), idsOf(again)) {
			t.Errorf("%s: %v, then by the same key %v, %v; want 4 and the same", owner, idsOf(first), idsOf(again), err)
		}
		rest, err := consume(t.Context(), s.ResultQueue, owner, 100, "")
		if err != nil || len(rest) != 6 {
			t.Errorf("%s: %d more results, %v, want 6", owner, len(rest), err)
		}
		for _, r := range slices.Concat(first, rest) {
			if j, _, err := s.Job(t.Context(), r.ID); err != nil || j.Owner != owner {
				t.Errorf("%s was given a result of %q, %v", owner, j.Owner, err)
			}
		}
	}
	if left, err := consume(t.Context(), s.ResultQueue, "", 100, "key"); err != nil || len(left) != 10 {
		t.Errorf("everybody's: %d results, %v, want the 10 that have no owner", len(left), err)
	}
}

// TestOwnedID: an ID used by another owner is rejected, without revealing
// anything of that job.
func TestOwnedID(t *testing.T) {
	s := open(t, store.Options{})
	batch := storetest.HashJobs(t, 1, 5)
	batch[0].Owner = "alice"
	mustEnqueue(t, s, batch)
	other := batch[0]
	other.Owner = "bob"
	out, err := s.JobTable.Enqueue(t.Context(), []jobs.Job{other})
	if err != nil || jobs.CodeOf(out[0].Err) != jobs.CodeConflict || out[0].Existed || out[0].Job != other {
		t.Errorf("Enqueue() of a taken ID = %+v, %v, want a conflict that shows what was asked", out, err)
	}
}

// BenchmarkOwned measures the cost of owners for a batch, and for a page of one
// owner's jobs among many others.
func BenchmarkOwned(b *testing.B) {
	for _, owner := range []string{"", "alice"} {
		b.Run("enqueue_"+cmp.Or(owner, "nobody"), func(b *testing.B) {
			s := open(b, store.Options{})
			for b.Loop() {
				b.StopTimer()
				batch := storetest.HashJobs(b, 1000, 50)
				for i := range batch {
					batch[i].Owner = owner
				}
				b.StartTimer()
				mustEnqueue(b, s, batch)
			}
		})
	}
}
