package store_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
)

// mixedStore returns a store with count jobs in all states, in runs of the given size.
func mixedStore(t testing.TB, count, run int) (*store.Store, []jobs.ID) {
	t.Helper()
	ctx, rng := t.Context(), rand.New(rand.NewPCG(20, 1))
	s, err := store.Open(ctx, dbtest.Dir(t), store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() }) // the data is discarded
	var ids []jobs.ID
	for r := range count / run {
		var orders []jobs.TaskSpec
		var chains []jobs.Job
		var facts []store.Fact
		for i := range run {
			id, owner := jobs.KeyID("", "", fmt.Sprint(r, " ", i)), []string{"", "ann", "bob"}[r%3]
			if ids = append(ids, id); i%5 == 0 {
				chains = append(chains, jobs.Job{ID: id, V1: jobs.Value{1}, Iterations: 9, Owner: owner, Priority: uint8(i % 3)})
			} else {
				o := jobs.TaskSpec{ID: id, Owner: owner, Name: fmt.Sprint("File-", i), Tags: jobs.Tags{Run: fmt.Sprint("r", r/2, "~", r)}, Action: jobs.Action{Kind: fmt.Sprint("k", r%4)}}
				if i < 3 {
					o.TTL = time.Hour
				}
				orders = append(orders, o)
			}
			for range 2 {
				what := rng.IntN(8)
				facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) {
					switch what {
					case 0, 1:
						return j.Fail([]string{"No space", "bad data"}[what], at())
					case 2:
						return j.Cancel(at())
					case 3, 4:
						return j.Complete(jobs.EmptyContent.Sum, at())
					}
					return j.Retry(at())
				}})
			}
		}
		if _, err = s.TaskTable.Submit(ctx, orders); err == nil {
			if _, err = s.JobTable.Enqueue(ctx, chains); err == nil {
				_, err = s.JobTable.Record(ctx, facts)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return s, ids
}

func TestMayHaveNames(t *testing.T) {
	t.Parallel()
	s, _ := mixedStore(t, 0, 1)
	var orders []jobs.TaskSpec
	add := func(kind, owner string, names ...string) {
		for _, name := range names {
			orders = append(orders, jobs.TaskSpec{ID: jobs.KeyID("", "", fmt.Sprint(len(orders))), Owner: owner, Name: name, Action: jobs.Action{Kind: kind}})
		}
	}
	add("k", "ann", "", "Ann", "nul\x00<\"", "bad\xff\xfe")
	add("k", "", "unowned")
	add("other", "ann", slices.Repeat([]string{"rare"}, 99)...)
	add("other", "ann", slices.Repeat([]string{"common"}, 100)...)
	if _, err := s.TaskTable.Submit(t.Context(), orders); err != nil {
		t.Fatal(err)
	}
	names := []string{"", "an", "aNN", "nul\x00<\"", "bad\xff\xfe", "unowned", "rare", "common"}
	for _, c := range []struct {
		kind, owner string
		want        []bool
	}{
		{"k", "", []bool{false, false, true, true, true, true, false, true}},
		{"k", "ann", []bool{false, false, true, true, true, false, false, true}},
		{"k", "bob", []bool{false, false, false, false, false, false, false, true}},
		{"unused", "", make([]bool, len(names))},
	} {
		if got, err := s.Browser.MayHaveNames(t.Context(), c.kind, c.owner, names); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("kind %s, owner %q: got %v (%v), want %v", c.kind, c.owner, got, err, c.want)
		}
	}
}

func TestLatestByKind_equalsLatestOfEachKind(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	s, _ := mixedStore(t, 240, 10) // each kind has 6 runs, more than the limit
	kinds := []string{"k0", "k1", "k3", "unused"}
	const limit = 5
	for _, f := range []jobs.Filter{{}, {Owner: "ann"}, {Run: "r2"}, {Error: "space"}} {
		for _, state := range []jobs.State{jobs.StateCompleted, jobs.StateFailed} {
			got, want := map[string][]jobs.Task{}, map[string][]jobs.Task{}
			err := s.Browser.LatestByKind(t.Context(), f, state, kinds, limit, func(kind string, task *jobs.Task) { got[kind] = append(got[kind], *task) })
			if err != nil {
				t.Fatal(err)
			}
			for _, kind := range kinds {
				ofKind := f
				ofKind.Kind = kind
				latest, err := s.Browser.Latest(t.Context(), ofKind, state, limit)
				if err != nil {
					t.Fatal(err)
				}
				if len(latest) > 0 {
					want[kind] = latest
				}
			}
			if !reflect.DeepEqual(got, want) {
				t.Errorf("%+v, %s:\ngot  %+v\nwant %+v", f, state, got, want)
			}
		}
	}
}

func TestFind_matchesFullScanForRandomFilters(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	ctx, rng := t.Context(), rand.New(rand.NewPCG(20, 2))
	s, ids := mixedStore(t, 180, 15)
	tasks, err := s.TaskTable.Tasks(ctx, ids)
	if err != nil {
		t.Fatal(err)
	}
	all := make([]jobs.Job, len(ids))
	for i, id := range ids {
		if all[i], _, err = s.Job(ctx, id); err != nil {
			t.Fatal(err)
		}
	}
	slices.SortFunc(all, func(a, b jobs.Job) int { return a.CreatedAt.Compare(b.CreatedAt) })
	maybe := func(of ...string) string {
		if rng.IntN(4) > 0 {
			return ""
		}
		return of[rng.IntN(len(of))]
	}
	for range 200 {
		f := jobs.Filter{Owner: maybe("ann", "'"), Kind: maybe("k1", jobs.ChainKind), Run: maybe("r1", "r1~2"), Error: maybe("no SPACE"),
			Search: maybe("file-1", "%", ids[rng.IntN(len(ids))].String()[:10]), Newest: rng.IntN(2) == 0}
		if maybe("since") != "" {
			f.Since = all[rng.IntN(len(all))].CreatedAt
		}
		state := []jobs.State{"", jobs.StateQueued, jobs.StateFailed, jobs.StateCancelled, jobs.StateCompleted}[rng.IntN(5)]
		var want, got, wantSorted []string
		var totals jobs.Totals
		for _, j := range all {
			task := tasks[j.ID]
			if f.Owner != "" && j.Owner != f.Owner || f.Kind != "" && j.Kind != strings.TrimPrefix(f.Kind, jobs.ChainKind) || j.CreatedAt.Before(f.Since) ||
				f.Run != "" && !strings.HasPrefix(task.Tags.Run+"~", f.Run+"~") || f.Error != "" && j.Err != "No space" ||
				!strings.HasPrefix(strings.ToLower(task.Name), f.Search) && !strings.HasPrefix(j.ID.String(), f.Search) {
				continue
			}
			if totals.Add(j.Rank, 1); task.Phase == jobs.Leased {
				totals.Lease(1)
			}
			if state == "" || jobs.StateOf(j.Rank, false) == state {
				if want = append(want, j.ID.String()); j.Kind != "" {
					wantSorted = append(wantSorted, j.ID.String())
				}
			}
		}
		list := func(f jobs.Filter) (ids []string) {
			for q, more := (jobs.ListQuery{State: state, Limit: 17, Filter: &f}), true; more; {
				var page []jobs.Row
				if page, q.After, more, err = s.Browser.Find(ctx, q); err != nil {
					t.Fatalf("%+v: %v", f, err)
				}
				for _, r := range page {
					ids = append(ids, r.Job.ID.String())
				}
			}
			if f.Newest {
				slices.Reverse(ids)
			}
			return ids
		}
		if sorted := f; rng.IntN(3) == 0 { // no job has an attempt, so all keys are equal
			sorted.Sort = []jobs.Sort{jobs.SortMemory, jobs.SortHost}[rng.IntN(2)]
			if got := list(sorted); !slices.Equal(got, wantSorted) {
				t.Fatalf("%q %+v: got %.8s, want %.8s", state, sorted, got, wantSorted)
			}
		}
		if got = list(f); state == jobs.StateCompleted { // completed jobs may be in completion order
			slices.Sort(got)
			slices.Sort(want)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("%q %+v: got %.8s, want %.8s", state, f, got, want)
		}
		if got, err := s.Browser.Totals(ctx, f); err != nil || got != totals {
			t.Fatalf("%+v: totals %+v, want %+v (%v)", f, got, totals, err)
		}
	}
}

func TestFind_commonNameIsFoundThroughTallies(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	s, _ := mixedStore(t, 3200, 100)
	f := jobs.Filter{Search: "file", Run: "r1~2"}
	page, _, _, err := s.Browser.Find(t.Context(), jobs.ListQuery{Limit: 100, Filter: &f})
	if err != nil || len(page) != 80 {
		t.Errorf("got %d jobs (%v), want the 80 of the run", len(page), err)
	}
	if got, err := s.Browser.Totals(t.Context(), f); err != nil || got.Of("") != 80 || got.AtLeast {
		t.Errorf("totals %+v (%v), want 80", got, err)
	}
}

// BenchmarkFind times a page with its totals among a million jobs in 1,000 runs; a tenth with -short.
func BenchmarkFind(b *testing.B) {
	count := 1_000_000
	if testing.Short() {
		count /= 10
	}
	s, ids := mixedStore(b, count, 1000)
	for name, f := range map[string]jobs.Filter{
		"all": {}, "kind": {Kind: "k1"}, "chains": {Kind: jobs.ChainKind}, "run": {Run: "r7"}, "owner": {Owner: "ann"}, "error": {Error: "space"},
		"name": {Search: "file-77"}, "no_name": {Search: "file-77x"}, "one_in_each_run": {Search: "file-777"}, "any_name": {Search: "f"}, "id": {Search: ids[5].String()[:8]}, "since": {Since: time.Unix(1, 0)},
	} {
		b.Run(name, func(b *testing.B) {
			f.Newest = true
			var took []time.Duration
			for b.Loop() {
				begin, state := time.Now(), []jobs.State{"", jobs.StateQueued, jobs.StateFailed, jobs.StateCompleted}[len(took)%4]
				_, _, _, err := s.Browser.Find(b.Context(), jobs.ListQuery{State: state, Limit: 50, Filter: &f})
				if err == nil {
					_, err = s.Browser.Totals(b.Context(), f)
				}
				if err != nil {
					b.Fatal(err)
				}
				took = append(took, time.Since(begin))
			}
			slices.Sort(took)
			b.ReportMetric(took[len(took)*99/100].Seconds()*1000, "p99-ms")
		})
	}
}
