package browse

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

func (f *fixture) kind(ctx context.Context) api.Kind {
	return jobstest.Must(f.Kinds(ctx, jobs.Filter{}, 10)).Kinds[0]
}

func TestKinds_eachCallerSeesItsOwnDelayedAndUnservedJobs(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newFixture(t)
	const many = store.MaxReadyCount + 5
	f.submit(many, 0)
	gzip := jobs.Action{Kind: "gzip"}
	jobstest.Must(f.tasks.Dispatcher.Submit(f.bob, []jobs.TaskSpec{
		{ID: jobs.ID{255, 1}, Owner: "bob", Action: gzip},
		{ID: jobs.ID{255, 2}, Owner: "bob", Action: gzip},
		{ID: jobs.ID{255, 3}, Owner: "bob", Action: gzip, RunAt: f.now.Add(time.Hour)},
	}, jobs.AckDefault))
	jobstest.Must(f.tasks.Dispatcher.Lease(f.bob, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Minute}))
	if k := f.kind(f.alice); k.Unserved != many || k.Delayed != 0 {
		t.Errorf("alice sees %+v, want all her jobs unserved", k)
	}
	if k := f.kind(f.bob); k.Unserved != 0 || k.Delayed != 1 {
		t.Errorf("bob sees %+v, want 1 delayed job", k)
	}
	if k := f.kind(t.Context()); k.Unserved < store.MaxReadyCount || k.Unserved > many || k.Delayed != 1 {
		t.Errorf("an operator sees %+v, want alice's unserved jobs and bob's delayed job", k)
	}
}

func TestRuns_hungJobIsOverdue(t *testing.T) {
	f := newFixture(t)
	f.submit(2, 0)
	f.work("w", "")
	jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Hour}))
	for _, overdue := range []int64{0, 1} {
		r, k := jobstest.Must(f.Runs(f.alice, jobs.Filter{}, 10)).Runs[0], f.kind(f.alice)
		if r.Overdue != overdue || (r.LeftSeconds == 0) != (overdue > 0) || k.Overdue != overdue || (k.LeftSeconds == 0) != (overdue > 0) {
			t.Errorf("run %+v, kind %+v; want %d overdue, and an estimate only without", r, k, overdue)
		}
		f.now = f.now.Add(time.Minute)
	}
}

func TestRuns_jobWithProgressIsNotOverdue(t *testing.T) {
	f := newFixture(t)
	f.submit(2, 0)
	f.work("w", "")
	l := jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Hour}))
	f.now = f.now.Add(time.Minute)
	jobstest.Must(f.tasks.Dispatcher.Renew(f.alice, l.Ticket, time.Hour, 0.25))
	if _, _, err := f.tasks.Dispatcher.RenewBatch(f.alice, []string{l.Ticket}, time.Hour, []float64{-1}); err != nil { // keeps the progress
		t.Fatal(err)
	}

	r, k := jobstest.Must(f.Runs(f.alice, jobs.Filter{}, 10)).Runs[0], f.kind(f.alice)
	if r.Overdue != 0 || r.LeftSeconds != 180 || k.Overdue != 0 || k.LeftSeconds != 180 {
		t.Errorf("run %+v, kind %+v; want none overdue, and 3 minutes left", r, k)
	}
}

// Alice's jobs pass through random states. Bob has none, or a few of the same kind.
func TestBrowser_clientsFiguresDoNotDependOnAnothersJobs(t *testing.T) {
	for _, ownJobs := range []int{0, 3} {
		f := newFixture(t)
		submit := func(ctx context.Context, delay time.Duration, retries int) {
			f.submitted++
			spec := ofKind("gzip")
			spec.ID, spec.Owner, spec.Retries = jobs.ID{byte(f.submitted)}, rights.OwnerOf(ctx), retries
			spec.Tags, spec.RunAt = jobs.Tags{Run: "logs", Label: "eu"}, f.now.Add(delay)
			jobstest.Must(f.tasks.Dispatcher.Submit(ctx, []jobs.TaskSpec{spec}, jobs.AckDefault))
		}
		figures := func() string {
			return string(jobstest.Must(json.Marshal([]any{
				jobstest.Must(f.Totals(f.bob, jobs.Filter{})),
				jobstest.Must(f.Kinds(f.bob, jobs.Filter{}, 10)),
				jobstest.Must(f.Kinds(f.bob, jobs.Filter{Kind: "gzip"}, 10)),
				jobstest.Must(f.Runs(f.bob, jobs.Filter{}, 10)),
				jobstest.Must(f.Failures(f.bob, jobs.Filter{}, 10)),
				jobstest.Must(f.Failures(f.bob, jobs.Filter{Waiting: jobs.WaitRetrying}, 10)),
			})))
		}
		for i := range ownJobs {
			submit(f.bob, time.Duration(i)*time.Hour, 0)
		}
		want := figures()

		random := rand.New(rand.NewPCG(1, uint64(ownJobs)))
		reports := []jobs.TaskReport{{Error: "no space", RetryAfter: time.Hour}, {Back: true, RetryAfter: time.Hour}, {Back: true}}
		for range 30 {
			submit(f.alice, time.Duration(random.IntN(3)/2)*time.Hour, random.IntN(2))
			lease := jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Hour}))
			if i := random.IntN(len(reports) + 1); lease != nil && i < len(reports) {
				reports[i].Ticket = lease.Ticket
				jobstest.Must(f.tasks.Dispatcher.Report(f.alice, reports[i:i+1]))
			}

			if got := figures(); got != want {
				t.Fatalf("with %d own jobs, bob sees\n%s\nwant\n%s", ownJobs, got, want)
			}
		}
	}
}
