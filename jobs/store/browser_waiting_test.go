package store_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
)

// openUnsynced opens a store whose data is discarded.
func openUnsynced(tb testing.TB, dir string) *store.Store {
	dbtest.Init(tb, dir)
	s, err := store.Open(tb.Context(), dir, store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = s.Close() })
	return s
}

// submitMany submits count jobs of the kinds k0 to k3, which change adapts.
func submitMany(tb testing.TB, s *store.Store, count int, change func(i int, o *jobs.TaskSpec)) {
	var orders []jobs.TaskSpec
	for i := range count {
		o := jobs.TaskSpec{ID: jobs.ID{1, byte(i >> 16), byte(i >> 8), byte(i)}, Retries: 2, Action: jobs.Action{Kind: fmt.Sprint("k", i%4)}}
		change(i, &o)
		orders = append(orders, o)
		if len(orders) < 1000 && i < count-1 {
			continue
		}
		if _, err := s.TaskTable.Submit(tb.Context(), orders); err != nil {
			tb.Fatal(err)
		}
		orders = nil
	}
}

// With many jobs in a phase or a group, no index is narrow, and a page examines a bounded number of jobs.
func TestFind_largePhasesAndGroupsAreScanned(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	const each = 10_200
	s := openUnsynced(t, t.TempDir())
	submitMany(t, s, 2*each+1, func(i int, o *jobs.TaskSpec) {
		o.Group.Key = "big"
		if i > each {
			o.RunAt = time.Now().Add(time.Hour)
		}
	})
	for _, test := range []struct {
		filter  jobs.Filter
		want    int
		atLeast bool
	}{
		{jobs.Filter{Waiting: jobs.WaitScheduled}, each, true},
		{jobs.Filter{Waiting: jobs.WaitScheduled, Kind: "k1"}, each / 4, false},
		{jobs.Filter{Waiting: jobs.WaitHeld, Group: "big", Newest: true}, each, true},
		{jobs.Filter{Waiting: jobs.WaitHeld, Kind: "k1", Sort: jobs.SortTime}, each / 4, false},
		{jobs.Filter{Waiting: jobs.WaitRetrying, Group: "big"}, 0, false},
		{jobs.Filter{Group: "big", Kind: "k1"}, each / 2, false},
	} {
		listed := 0
		q := jobs.ListQuery{State: jobs.StateQueued, Limit: 50, Filter: &test.filter}
		for more := true; more; q.Limit = 5000 {
			page, next, hasMore, err := s.Browser.Find(t.Context(), q)
			if err != nil {
				t.Fatal(err)
			}
			listed += len(page)
			q.After, more = next, hasMore
		}
		bounded, err := s.Browser.Totals(t.Context(), test.filter)
		if err != nil || listed != test.want || bounded.AtLeast != test.atLeast {
			t.Errorf("%+v: listed %d, counted %+v (%v), want %d", test.filter, listed, bounded, err, test.want)
		}
		test.filter.Exhaustive = true
		if exact, err := s.Browser.Totals(t.Context(), test.filter); err != nil || exact.Queued != int64(test.want) {
			t.Errorf("%+v: counted %+v (%v), want %d", test.filter, exact, err, test.want)
		}
	}
}

func TestFind_rareErrorExaminesBoundedNumberOfRetryingJobs(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	dir := t.TempDir()
	s := openUnsynced(t, dir)
	submitMany(t, s, 10_200, func(_ int, o *jobs.TaskSpec) { o.Action.Kind = "mail" })
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	db := poke(t, dir)
	_, err := db.Exec(`UPDATE tasks SET phase = 2, attempt = 1, due = 1 << 60,
  info = json_set(info, '$.tries', json_array(json_object('error', iif(n = (SELECT max(n) FROM tasks), 'rare', 'common'))))`)
	if err != nil {
		t.Fatal(err)
	}
	mustClose(t, db)
	s = openUnsynced(t, dir)

	f := jobs.Filter{Waiting: jobs.WaitRetrying, Error: "rare"}
	q := jobs.ListQuery{State: jobs.StateQueued, Limit: 50, Filter: &f}
	page, next, more, err := s.Browser.Find(t.Context(), q)
	if err != nil || len(page) != 0 || !more {
		t.Fatalf("the first page has %d jobs, more is %t (%v); want none and more", len(page), more, err)
	}
	q.After = next
	if page, _, more, err = s.Browser.Find(t.Context(), q); err != nil || len(page) != 1 || more {
		t.Errorf("the second page has %d jobs, more is %t (%v); want the last job", len(page), more, err)
	}
	if totals, err := s.Browser.Totals(t.Context(), f); err != nil || totals.Queued != 1 || !totals.AtLeast {
		t.Errorf("counted %+v (%v), want at least 1", totals, err)
	}
	if groups, atLeast, err := s.Browser.Errors(t.Context(), f); err != nil || len(groups) != 0 || !atLeast {
		t.Errorf("groups = %+v, atLeast is %t (%v); want none and true", groups, atLeast, err)
	}
}

// BenchmarkFindWaiting times a first page with its counts among a million open jobs; a tenth with -short.
// A tenth of the jobs are retrying, a tenth are scheduled, a tenth are in groups of 100, and a twentieth share one group.
// A page with state=held, or with an error and state=retrying, scans the open jobs.
func BenchmarkFindWaiting(b *testing.B) {
	count := 1_000_000
	if testing.Short() {
		count /= 10
	}
	dir := b.TempDir()
	s := openUnsynced(b, dir)
	submitMany(b, s, count, func(i int, o *jobs.TaskSpec) {
		switch i / 4 % 20 {
		case 0, 1:
			o.Group.Key = fmt.Sprint("acct-", i/80%(count/1000))
		case 2:
			o.Group.Key = "big"
		case 3, 4:
			o.RunAt = time.Now().Add(time.Hour)
		}
	})
	if err := s.Close(); err != nil {
		b.Fatal(err)
	}
	db := poke(b, dir)
	_, err := db.Exec(`UPDATE tasks SET phase = 2, attempt = 1, due = 1 << 60,
  info = json_set(info, '$.failures', 1, '$.tries', json('[{"at":"2026-01-01T00:00:00Z","seconds":1,"error":"connection refused"}]'))
WHERE phase = 0 AND group_key IS NULL AND n / 4 % 20 IN (10, 11)`)
	if err != nil {
		b.Fatal(err)
	}
	mustClose(b, db)
	s = openUnsynced(b, dir)
	for name, f := range map[string]jobs.Filter{
		"group": {Group: "acct-7"}, "large_group": {Group: "big"}, "held_in_group": {Group: "acct-7", Waiting: jobs.WaitHeld},
		"retrying_kind": {Kind: "k1", Waiting: jobs.WaitRetrying}, "retrying": {Waiting: jobs.WaitRetrying},
		"retrying_error": {Waiting: jobs.WaitRetrying, Error: "refused"}, "scheduled": {Waiting: jobs.WaitScheduled},
	} {
		b.Run(name, func(b *testing.B) {
			f.Newest = true
			var took []time.Duration
			for b.Loop() {
				begin := time.Now()
				readFirstPage(b, s, f)
				took = append(took, time.Since(begin))
			}
			slices.Sort(took)
			b.ReportMetric(took[0].Seconds()*1000, "min-ms")
			b.ReportMetric(took[len(took)/2].Seconds()*1000, "p50-ms")
		})
	}
}

// readFirstPage makes the store's calls for the first page of GET /v1/jobs.
func readFirstPage(b *testing.B, s *store.Store, f jobs.Filter) {
	page, _, _, err := s.Browser.Find(b.Context(), jobs.ListQuery{State: jobs.StateQueued, Limit: 50, Filter: &f})
	if err == nil && f.Waiting != "" {
		_, err = s.Browser.Totals(b.Context(), f)
		f.Waiting = ""
	}
	if err == nil {
		_, err = s.Browser.Totals(b.Context(), f)
	}
	if err != nil || len(page) != 50 {
		b.Fatalf("got %d jobs (%v), want 50", len(page), err)
	}
}
