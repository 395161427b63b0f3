package store

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/sqlrows"
)

// openJobsFixture changes the program jobs of a store at random.
type openJobsFixture struct {
	*Store
	t      *testing.T
	rng    *rand.Rand
	now    time.Time
	orders []jobs.TaskSpec
}

func (f *openJobsFixture) submit() {
	o := jobs.TaskSpec{ID: jobs.ID{1, byte(len(f.orders) >> 8), byte(len(f.orders))}, Priority: f.rng.IntN(2) * f.rng.IntN(jobs.MaxPriority+1)}
	o.Action.Kind = []string{"a", "b", jobs.PauseKind}[f.rng.IntN(3)]
	o.Owner = []string{"", "ann"}[f.rng.IntN(2)]
	o.Tags.Label = fmt.Sprint(f.rng.IntN(3))
	switch f.rng.IntN(4) {
	case 0:
		o.RunAt = f.now.Add(time.Hour)
	case 1:
		o.Worker, o.TTL = "w", time.Hour
	}
	jobstest.Must(f.TaskTable.Submit(f.t.Context(), []jobs.TaskSpec{o}))
	f.orders = append(f.orders, o)
}

// change changes a random job. It then promises in the same transaction, whose tasks are not yet written.
func (f *openJobsFixture) change(fact func(jobs.Job) (jobs.Job, bool)) {
	id := f.orders[f.rng.IntN(len(f.orders))].ID
	jobstest.Check(f.t, f.write(f.t.Context(), 1, func(w *writer) error {
		if _, _, _, err := w.jobs.change(id, fact); err != nil {
			return err
		}
		got, err := w.floor.oldestOpen()
		if err != nil {
			return err
		}
		var want int64
		err = w.db.scan(&want, "SELECT coalesce(min(max(created_at, gc_after)), 0) FROM jobs NOT INDEXED WHERE rank = 0")
		if err == nil && got != want {
			err = fmt.Errorf("the oldest open row has the key %d, want %d", got, want)
		}
		return err
	}))
}

// scan returns the IDs of the open jobs that meet a condition, without the help of an index.
func (f *openJobsFixture) scan(where string, args ...any) []jobs.ID {
	ids, err := sqlrows.Collect(f.t.Context(), f.query, "SELECT id FROM jobs NOT INDEXED WHERE rank = 0 AND "+where, scanID, args...)
	jobstest.Check(f.t, err)
	return ids
}

func (f *openJobsFixture) wantList(filter *jobs.Filter, order string) {
	f.t.Helper()
	var got []jobs.ID
	q := jobs.ListQuery{State: jobs.StateQueued, Filter: filter, Limit: 1 + f.rng.IntN(9)}
	for more := true; more; {
		var page []jobs.Row
		var err error
		page, q.After, more, err = f.JobTable.List(f.t.Context(), "a", q)
		jobstest.Check(f.t, err)
		for _, r := range page {
			got = append(got, r.Job.ID)
		}
	}
	if want := f.scan("kind <> ? ORDER BY "+order, jobs.PauseKind); !slices.Equal(got, want) {
		f.t.Fatalf("by %s:\n got %v\nwant %v", order, got, want)
	}
}

func (f *openJobsFixture) retain(ctx context.Context) {
	before := f.now.Add(-time.Duration(f.rng.IntN(60)) * time.Minute)
	const below = "max(created_at, gc_after) < ?"
	switch f.rng.IntN(3) {
	case 0:
		want := min(len(f.scan(below, micros(before))), 5)
		if n, err := f.Replica.Refresh(ctx, before, 5); n != want || err != nil {
			f.t.Fatalf("Refresh() = %d, %v, want %d", n, err, want)
		}
		return
	case 1:
		promised, _, err := f.Replica.Promise(ctx, before)
		jobstest.Check(f.t, err)
		if passed := f.scan(below, micros(promised)); len(passed) > 0 {
			f.t.Fatalf("the promise has passed the open jobs %v", passed)
		}
		before = promised
	}
	jobstest.Check(f.t, f.Replica.Raise(ctx, before))
	floor, _ := f.Floor()
	if passed := f.scan(below, micros(floor)); len(passed) > 0 {
		f.t.Fatalf("the floor has passed the open jobs %v", passed)
	}
	jobstest.Must(f.JobTable.Expire(ctx))
}

func TestOpenProgramJobs_floorAndListsAgreeWithAScan(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	f := &openJobsFixture{t: t, rng: rand.New(rand.NewPCG(1, 2)), now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	s, err := Open(t.Context(), dbtest.Dir(t), Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", Now: func() time.Time { return f.now }})
	jobstest.Check(f.t, err)
	f.Store = s
	t.Cleanup(func() { jobstest.Check(f.t, s.Close()) })
	for range 200 {
		f.now = f.now.Add(time.Minute)
		f.submit()
		switch f.rng.IntN(4) {
		case 0:
			f.change(func(j jobs.Job) (jobs.Job, bool) { return j.Cancel(f.now) })
		case 1: // as the merge with an earlier submission of the same key does
			floor, promise := s.Floor()
			at := max(micros(floor), micros(promise), micros(f.now.Add(-5*time.Hour)))
			f.change(func(j jobs.Job) (jobs.Job, bool) {
				j.CreatedAt = fromMicros(min(at, micros(j.CreatedAt)))
				return j, true
			})
		case 2:
			f.retain(t.Context())
		default:
			f.wantList(nil, "priority DESC, created_at, n")
			f.wantList(&jobs.Filter{Newest: true}, "created_at DESC, n DESC")
			totals, err := s.Browser.Totals(t.Context(), jobs.Filter{Since: fromMicros(1)})
			if want := len(f.scan("kind <> ?", jobs.PauseKind)); err != nil || totals.Queued+totals.Leased != int64(want) {
				t.Fatalf("Totals() = %+v, %v, want %d open jobs", totals, err, want)
			}
		}
	}
}
