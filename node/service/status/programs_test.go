package status

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
	"workmanager/jobs/rights/rightstest"
	"workmanager/web/api"
)

func (f *fixture) order(o jobs.TaskSpec) jobs.ID {
	f.lastID++
	o.ID, o.Action.Kind = jobs.ID{f.lastID}, cmp.Or(o.Action.Kind, "gzip")
	out := jobstest.Must(f.tasks.Dispatcher.Submit(f.t.Context(), []jobs.TaskSpec{o}, jobs.AckDefault))[0]
	jobstest.Must(0, out.Err)
	return out.Job.ID
}

func (f *fixture) asClient(name string) context.Context {
	return rights.WithView(rights.WithOwner(f.t.Context(), name), name)
}

func (f *fixture) status() api.Status { return jobstest.Must(f.Status(f.t.Context())) }

// Every combination of a worker and a job: the status must count the worker exactly if it gets the lease.
func TestStatus_countsWorkerOnlyIfItGetsTheLease(t *testing.T) {
	tier.Slow(t)
	small := jobs.Needs{Cores: 2, Memory: 1 << 30, Arch: "amd64"}
	workers := map[string]func(*fixture) (context.Context, string){
		"operator":       func(f *fixture) (context.Context, string) { return f.t.Context(), "gzip" },
		"alice":          func(f *fixture) (context.Context, string) { return f.asClient("alice"), "gzip" },
		"bob":            func(f *fixture) (context.Context, string) { return f.asClient("bob"), "gzip" },
		"alice any kind": func(f *fixture) (context.Context, string) { return f.asClient("alice"), "" },
		"another kind":   func(f *fixture) (context.Context, string) { return f.t.Context(), "zip" },
		"enrolled":       func(f *fixture) (context.Context, string) { return rightstest.WithWorker(f.t.Context(), ""), "" },
		"enrolled, gzip": func(f *fixture) (context.Context, string) { return rightstest.WithWorker(f.t.Context(), ""), "gzip" },
	}
	needs := []jobs.Needs{{}, {Cores: 3}, {Memory: 1<<30 + 1}, {Arch: "arm64"}, {Arch: jobs.NoArch}}
	for _, programCores := range []int{0, 1, 3} { // 0: not registered
		for name, worker := range workers {
			t.Run(fmt.Sprint(name, programCores), func(t *testing.T) {
				f := newFixture(t)
				if programCores > 0 {
					p := registry.Program{ID: jobs.ID{99}, Name: "gzip", Command: []string{"cat"}, Needs: jobs.Needs{Cores: programCores}}
					_, _, err := f.tasks.Registrar.AddProgram(t.Context(), p, nil)
					jobstest.Must(0, err)
				}
				ctx, kind := worker(f)
				lease := func() bool {
					return jobstest.Must(f.tasks.Dispatcher.Lease(ctx, jobs.LeaseQuery{Kind: kind, Worker: "w", Has: small, TTL: time.Minute})) != nil
				}
				lease() // the worker is now present
				for _, owner := range []string{"", "alice"} {
					for _, n := range needs {
						id := f.order(jobs.TaskSpec{Owner: owner, Needs: n})
						k := f.status().Kinds[0]
						if got := lease(); got != (k.Unserved == 0) || got != (k.Workers == 1) {
							t.Errorf("job of %q with %+v: leased %v, but the status is %+v", owner, n, got, k)
						}
						jobstest.Must(f.queue.Cancel(t.Context(), []jobs.ID{id}, false, jobs.AckDefault))
					}
				}
			})
		}
	}
}

func TestStatus_workerOfAnotherClientDoesNotHideWaitingJobs(t *testing.T) {
	f := newFixture(t)
	f.cfg.OtherOwners = f.tasks.Workers.OtherOwners
	id := f.order(jobs.TaskSpec{Owner: "alice"})
	f.order(jobs.TaskSpec{})
	for range 3 {
		f.order(jobs.TaskSpec{Owner: "bob"})
	}
	jobstest.Must(f.tasks.Dispatcher.Lease(f.asClient("bob"), jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Minute}))
	st := f.status()
	if st.AllKinds.Unserved != 2 || st.Forecast.State != api.ForecastStalled || st.Plain.State != api.ForecastStalled {
		t.Errorf("%d unserved, forecast %+v; want 2 and stalled", st.AllKinds.Unserved, st.Forecast)
	}
	f.expect(id, "another client's token", "client alice", "token of bob", "--serves gzip")
	if got := f.explain(f.asClient("alice"), id); strings.Contains(got, "bob") || !strings.Contains(got, "--serves gzip") {
		t.Errorf("a client sees %q, want the remedy without the other client's name", got)
	}
}

func TestStatus_jobWithoutRunIsUnservedByWorkerWithoutKind(t *testing.T) {
	f := newFixture(t)
	lease := func(kind string) {
		jobstest.Must(f.tasks.Dispatcher.Lease(f.asClient("alice"), jobs.LeaseQuery{Kind: kind, Worker: "w" + kind, TTL: time.Minute}))
	}
	expect := func(when string, unserved int64, workers int) {
		t.Helper()
		if k := f.status().Kinds[0]; k.Unserved != unserved || k.Workers != workers {
			t.Errorf("%s: %d unserved and %d workers, want %d and %d", when, k.Unserved, k.Workers, unserved, workers)
		}
	}

	lease("")
	id := f.order(jobs.TaskSpec{Owner: "alice"})
	f.order(jobs.TaskSpec{Owner: "alice"})
	expect("without a run", 2, 0)
	f.expect(id, "no worker offers gzip", "'workmanager worker --kind gzip'")

	inRun := f.order(jobs.TaskSpec{Owner: "alice", Tags: jobs.Tags{Run: "r"}})
	expect("beside a queued run", 2, 1)
	f.expect(inRun, "Queued behind")
	lease("")
	expect("beside a running run", 2, 1)

	lease("gzip")
	expect("with a worker of the kind", 0, 2)
}

func TestStatus_namesWorkerBeforeItsFirstJob(t *testing.T) {
	f := newFixture(t)
	f.lease("w1")
	if kinds := f.status().Kinds; len(kinds) != 1 || fmt.Sprint(kinds[0].WorkerNames) != "[w1]" {
		t.Errorf("kinds = %+v, want gzip with worker w1", kinds)
	}
}

func TestStatus_hungJobIsOverdue(t *testing.T) {
	f := newFixture(t)
	f.order(jobs.TaskSpec{})
	f.finish(f.lease("w"), "")
	id := f.order(jobs.TaskSpec{})
	f.lease("w")
	wantText(t, f.status().Forecast.Text, "1 gzip job left, about 4 s")
	f.now = f.now.Add(20 * time.Second)
	st := f.status()
	for _, got := range []api.Forecast{st.Forecast, st.Plain} {
		if got.LeftSeconds != 0 || !strings.Contains(got.Text, "1 overdue") {
			t.Errorf("forecast = %+v, want an overdue job and no estimate", got)
		}
	}
	f.expect(id, "The job is overdue")
}

func TestStatus_jobIsOverdueOnlyWhileItsProgressIsUnchanged(t *testing.T) {
	f := newFixture(t)
	f.order(jobs.TaskSpec{})
	f.finish(f.lease("w"), "")
	id := f.order(jobs.TaskSpec{})
	ticket := f.lease("w").Ticket
	reportAfter := func(d time.Duration, done float64) {
		f.now = f.now.Add(d)
		jobstest.Must(f.tasks.Dispatcher.Renew(t.Context(), ticket, time.Hour, done))
	}

	reportAfter(10*time.Second, 0.5)
	reportAfter(10*time.Second, 0.5)
	if k := f.status().Kinds[0]; k.Overdue != 0 || k.LeftSecs != 20 {
		t.Errorf("kind = %+v, want no overdue job and 20 s left", k)
	}
	f.expect(id, "50 % done")
	f.expect(id, "Each gzip job takes")

	reportAfter(4*time.Second, 0.5) // unchanged for over twice 4 s, plus 5 s
	if k := f.status().Kinds[0]; k.Overdue != 1 {
		t.Errorf("kind = %+v, want an overdue job", k)
	}
	f.expect(id, "The job is overdue")

	reportAfter(time.Second, 0.6)
	if k := f.status().Kinds[0]; k.Overdue != 0 {
		t.Errorf("kind = %+v, want no overdue job after new progress", k)
	}
}

func TestStatus_delayedJobsAreNotDue(t *testing.T) {
	f := newFixture(t)
	f.order(jobs.TaskSpec{})
	l := f.lease("w")
	jobstest.Must(f.tasks.Dispatcher.Report(t.Context(), []jobs.TaskReport{{Ticket: l.Ticket, Back: true, RetryAfter: 4 * time.Hour}}))
	scheduled := f.order(jobs.TaskSpec{RunAt: f.now.Add(5 * time.Hour)})
	f.now = f.now.Add(2 * time.Hour) // the worker is gone
	st := f.status()
	if st.AllKinds.Delayed != 2 || st.AllKinds.Unserved != 0 || st.OldestQueuedAt != nil || st.Forecast.State != api.ForecastIdle {
		t.Errorf("totals %+v, oldest %v, forecast %+v; want only 2 delayed jobs", st.AllKinds, st.OldestQueuedAt, st.Forecast)
	}
	wantText(t, st.Plain.Text, "Nothing due, 2 jobs delayed")
	f.expect(scheduled, "Scheduled for 2026-01-01 05:00:00 UTC, in 3 h.")
	f.expect(l.Job.ID, "Snoozed until 2026-01-01 04:00:00 UTC, in 2 h.")
}

func TestExplain_givesTimeLeftBeforeEnforcedTimeout(t *testing.T) {
	f := newFixture(t)
	id := f.order(jobs.TaskSpec{Needs: jobs.Needs{Timeout: 10 * time.Minute}})
	q := jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Minute, EnforceTimeout: true}
	jobstest.Must(f.store.Leases.LeaseTask(t.Context(), q, func(jobs.ID, *jobs.Task) bool { return false }))
	f.expect(id, "The attempt fails in 10 min")
}

func TestStatus_timeLeftFallsWhileAJobRunsAndIgnoresIdleWorkers(t *testing.T) {
	f := newFixture(t)
	f.lease("idle")
	f.order(jobs.TaskSpec{})
	f.finish(f.lease("w"), "")
	f.order(jobs.TaskSpec{})
	f.lease("w")
	for _, want := range []float64{4, 3, 2, 1} {
		if got := f.status().Kinds[0].LeftSecs; got != want {
			t.Errorf("%v s left, want %v", got, want)
		}
		f.now = f.now.Add(time.Second)
	}
}

func TestDescribeWorkers_isTheSameAtBothNodes(t *testing.T) {
	// Two workers with two cores each take both types of job. Only their own node knows that they are the same.
	for _, others := range []int{0, 2} {
		s := api.Status{Workers: 4, AllKinds: api.KindTotals{Workers: others, ProgramWorkers: 2}}
		wantText(t, DescribeWorkers(&s), "2 program workers, 4 cores for hash jobs")
	}
	wantText(t, DescribeWorkers(&api.Status{}), "no workers")
}
