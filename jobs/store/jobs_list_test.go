package store_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// prioritised returns new jobs of pseudo-random priorities.
func prioritised(tb testing.TB, n int) []jobs.Job {
	batch := storetest.HashJobs(tb, n, 7)
	rng := rand.New(rand.NewPCG(1, uint64(n)))
	for i := range batch {
		batch[i].Priority = uint8(rng.IntN(10))
	}
	return batch
}

// TestOpenPages: the open jobs are listed by priority, then age, and paging
// neither misses nor repeats one while others are enqueued and end.
func TestOpenPages(t *testing.T) {
	s := open(t, store.Options{})
	before := prioritised(t, 200)
	mustEnqueue(t, s, before)
	for _, limit := range []int{1, 7, 100, 200, 201} {
		seen := map[jobs.ID]bool{}
		var last jobs.Job
		var at store.Place
		for {
			page, next, err := s.JobTable.Open(t.Context(), "a", at, limit)
			if err != nil {
				t.Fatal(err)
			}
			for _, j := range page {
				if seen[j.ID] {
					t.Errorf("limit %d: job %v twice", limit, j.ID)
				}
				if len(seen) > 0 && (j.Priority > last.Priority || j.Priority == last.Priority && !j.CreatedAt.After(last.CreatedAt)) {
					t.Errorf("limit %d: %v after %v", limit, j, last)
				}
				seen[j.ID], last = true, j
			}
			at = next
			if len(page) < limit {
				break
			}
			if limit > 1 { // meanwhile, others are enqueued
				mustEnqueue(t, s, prioritised(t, 2))
			}
		}
		for _, sub := range before {
			if !seen[sub.ID] {
				t.Errorf("limit %d: job %v was not seen", limit, sub.ID)
			}
		}
		mustRecord(t, s, complete(before[:20]))
		before = before[20:]
	}
	if page, _, err := s.JobTable.Open(t.Context(), "b", store.Place{}, 10); err != nil || len(page) != 0 {
		t.Errorf("Open() of another home = %v, %v, want none", page, err)
	}
	oldest, err := s.JobTable.Oldest(t.Context(), "a")
	first := storetest.AllJobs(t, s)[before[0].ID].CreatedAt
	if err != nil || !oldest.Equal(first) {
		t.Errorf("Oldest() = %v, %v, want %v", oldest, err, first)
	}
}

// TestOpenPagesOfOneInstant: paging separates rows created at one instant, as
// the rows of two nodes may be.
func TestOpenPagesOfOneInstant(t *testing.T) {
	dir := t.TempDir()
	s := storetest.Open(t, dir, store.Options{})
	mustEnqueue(t, s, storetest.HashJobs(t, 30, 7))
	db := poke(t, dir)
	if _, err := db.Exec("UPDATE jobs SET created_at = 1000000"); err != nil {
		t.Fatal(err)
	}
	for _, limit := range []int{1, 4, 15, 30} {
		seen := 0
		for at := (store.Place{}); ; {
			page, next, err := s.JobTable.Open(t.Context(), "a", at, limit)
			if err != nil {
				t.Fatal(err)
			}
			seen += len(page)
			if at = next; len(page) < limit {
				break
			}
		}
		if seen != 30 {
			t.Errorf("limit %d: %d jobs seen, want 30", limit, seen)
		}
	}
}

// TestList lists every state in pages of every size.
func TestList(t *testing.T) {
	s := open(t, store.Options{})
	batch := prioritised(t, 90)
	mustEnqueue(t, s, batch)
	facts := complete(batch[:60])
	for i := 20; i < 40; i++ {
		facts[i].Apply = func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("no", at()) }
	}
	for i := 40; i < 60; i++ {
		facts[i].Apply = func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
	}
	rand.New(rand.NewPCG(2, 0)).Shuffle(len(facts), func(i, k int) { facts[i], facts[k] = facts[k], facts[i] })
	mustRecord(t, s, facts)
	mustRecord(t, s, []store.Fact{{ID: batch[3].ID, Apply: storetest.Purge}, {ID: batch[45].ID, Apply: storetest.Purge}})
	byAge := func(a, b jobs.Job) int { return a.CreatedAt.Compare(b.CreatedAt) }
	for state, want := range map[jobs.State]struct {
		n     int
		rank  jobs.Rank
		order func(a, b jobs.Job) int
	}{
		"":                  {n: 90, order: byAge},
		jobs.StateCompleted: {20, jobs.Completed, func(a, b jobs.Job) int { return a.DoneAt.Compare(b.DoneAt) }},
		jobs.StateFailed:    {20, jobs.Failed, byAge},
		jobs.StateCancelled: {20, jobs.Cancelled, byAge},
		jobs.StateQueued: {30, jobs.Open, func(a, b jobs.Job) int {
			if a.Priority != b.Priority {
				return int(b.Priority) - int(a.Priority)
			}
			return byAge(a, b)
		}},
	} {
		for _, limit := range []int{1, 3, 10, 1000} {
			var got []jobs.Job
			q := jobs.ListQuery{State: state, Limit: limit}
			for {
				page, next, more, err := s.JobTable.List(t.Context(), "a", q)
				if err != nil {
					t.Fatal(err)
				}
				if len(page) > limit {
					t.Errorf("List(%+v) = %d jobs", q, len(page))
				}
				for _, r := range page {
					got = append(got, r.Job)
				}
				if q.After = next; !more {
					break
				}
			}
			if len(got) != want.n || !slices.IsSortedFunc(got, want.order) {
				t.Errorf("List(%q, limit %d) = %d jobs, sorted %v, want %d", state, limit, len(got), slices.IsSortedFunc(got, want.order), want.n)
			}
			for _, j := range got {
				if state != "" && j.Rank != want.rank {
					t.Errorf("List(%q) has %v", state, j)
				}
			}
			// The last cursor continues after later jobs.
			if _, _, _, err := s.JobTable.List(t.Context(), "a", q); err != nil {
				t.Errorf("List(%+v) = %v", q, err)
			}
		}
	}
}

// TestForeignCursors: a cursor of another list, or an invalid one, is rejected.
func TestForeignCursors(t *testing.T) {
	s := open(t, store.Options{})
	batch := storetest.HashJobs(t, 5, 3)
	mustEnqueue(t, s, batch)
	mustRecord(t, s, complete(batch[:3]))
	cursors := map[string]string{"garbage": "no cursor", "empty base64": "AA", "long": string(make([]byte, 5000)), "unicode": "ü≈ç"}
	for _, st := range append([]jobs.State{""}, jobs.States...) {
		if st != jobs.StateLeased && st != jobs.StateCancelled {
			_, c, _, err := s.JobTable.List(t.Context(), "a", jobs.ListQuery{State: st, Limit: 1})
			if err != nil {
				t.Fatal(err)
			}
			cursors["list of "+string(st)] = c
		}
	}
	page, err := s.ResultQueue.Results(t.Context(), jobs.ResultsQuery{Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	cursors["results"] = page.Cursor
	for name, c := range cursors {
		for _, st := range []jobs.State{"", jobs.StateQueued, jobs.StateCompleted, jobs.StateFailed} {
			if name == "list of "+string(st) {
				continue
			}
			if _, _, _, err := s.JobTable.List(t.Context(), "a", jobs.ListQuery{State: st, Limit: 1, After: c}); jobs.CodeOf(err) != jobs.CodeInvalid {
				t.Errorf("List(%q) after a cursor of %s = %v, want %s", st, name, err, jobs.CodeInvalid)
			}
		}
		if name != "results" {
			if _, err := s.ResultQueue.Results(t.Context(), jobs.ResultsQuery{Limit: 1, After: c}); jobs.CodeOf(err) != jobs.CodeInvalid {
				t.Errorf("Results() after a cursor of %s = %v, want %s", name, err, jobs.CodeInvalid)
			}
		}
	}
}

// TestNewest: the newest first, without consumed or purged results.
func TestNewest(t *testing.T) {
	s := open(t, store.Options{})
	batch := storetest.HashJobs(t, 30, 3)
	mustEnqueue(t, s, batch)
	order := rand.New(rand.NewPCG(3, 0)).Perm(30)
	for _, i := range order {
		mustRecord(t, s, complete(batch[i:i+1]))
	}
	if _, err := consume(t.Context(), s.ResultQueue, "", 4, ""); err != nil {
		t.Fatal(err)
	}
	mustPurge(t, s, batch[order[29]].ID)
	var want []jobs.ID
	for _, i := range order[4:29] {
		want = append(want, batch[i].ID)
	}
	slices.Reverse(want)
	for _, top := range []int{0, 1, 24, 25, 100} {
		got, err := s.ResultQueue.Newest(t.Context(), "", top)
		if err != nil {
			t.Fatal(err)
		}
		if ids := idsOf(got); !slices.Equal(ids, want[:min(top, 25)]) {
			t.Errorf("Newest(%d) = %v, want %v", top, ids, want[:min(top, 25)])
		}
	}
}

func idsOf(results []jobs.Result) []jobs.ID {
	var ids []jobs.ID
	for _, r := range results {
		ids = append(ids, r.ID)
	}
	return ids
}

// consume makes the calls of a consuming pull at a single node.
func consume(ctx context.Context, queue *store.ResultQueue, owner string, top int, key string) ([]jobs.Result, error) {
	known, err := queue.PullList(ctx, owner, key)
	if err != nil {
		return nil, err
	}
	if known.Known {
		results, _, _, err := queue.ResultsOf(ctx, known.IDs)
		return results, err
	}

	held, err := queue.Hold(ctx, owner, top)
	if err != nil {
		return nil, err
	}
	defer queue.Release(held.N)

	if key != "" {
		if _, err := queue.NotePull(ctx, owner, key, idsOf(held.Results), false); err != nil {
			return nil, err
		}
	}
	_, err = queue.MarkPulled(ctx, idsOf(held.Results))
	return held.Results, err
}

// TestConsume: each result is handed out once, however many calls run at a time.
func TestConsume(t *testing.T) {
	s := open(t, store.Options{})
	batch := storetest.HashJobs(t, 2500, 1)
	mustEnqueue(t, s, batch)
	var mu sync.Mutex
	times := map[jobs.ID]int{}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for {
				got, err := consume(t.Context(), s.ResultQueue, "", 130, "")
				if err != nil {
					t.Errorf("consume() = %v", err)
					return
				}
				mu.Lock()
				for _, r := range got {
					times[r.ID]++
				}
				mu.Unlock()
				if len(got) == 0 {
					return
				}
			}
		})
	}
	wg.Wait()
	for _, sub := range batch {
		if times[sub.ID] != 1 {
			t.Errorf("job %v was handed out %d times", sub.ID, times[sub.ID])
		}
	}
}

func TestConsume_keyOmitsPurgedResultsAndExpires(t *testing.T) {
	dir := t.TempDir()
	s := storetest.Open(t, dir, store.Options{})
	mustEnqueue(t, s, storetest.HashJobs(t, 15, 1))
	got, err := consume(t.Context(), s.ResultQueue, "", 20, "key")
	if err != nil || len(got) != 15 {
		t.Fatalf("consume(20) = %d results, %v, want 15", len(got), err)
	}

	mustPurge(t, s, got[0].ID)
	if again, err := consume(t.Context(), s.ResultQueue, "", 20, "key"); err != nil || !slices.Equal(again, got[1:]) {
		t.Errorf("consume() after a purge = %d results, %v, want the %d others", len(again), err, len(got)-1)
	}

	// A key is forgotten with retention, also where no row is dropped.
	if none, err := consume(t.Context(), s.ResultQueue, "", 5, "empty"); err != nil || len(none) != 0 {
		t.Errorf("consume() = %v, %v, want none", none, err)
	}
	for {
		if expire(t, s, time.Now().Add(time.Hour)) == 0 {
			break
		}
	}
	var left int
	if err := peek(t, dir).QueryRow("SELECT count(*) FROM pulls").Scan(&left); err != nil || left != 0 {
		t.Errorf("%d keys are left after retention, %v", left, err)
	}
}
