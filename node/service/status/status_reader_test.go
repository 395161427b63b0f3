package status

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
	"workmanager/web/api"
)

// fixture is a Reader over a real single node with a manual clock.
type fixture struct {
	*Reader
	t      *testing.T
	tasks  *programjobs.Queue
	now    time.Time
	fleet  api.FleetStatus
	lastID byte
}

func newFixture(t *testing.T) *fixture { return newFixtureWith(t, store.Options{}) }

func newFixtureWith(t *testing.T, opt store.Options) *fixture {
	f := &fixture{t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	now := func() time.Time { return f.now }
	opt.Now = now
	n := programjobstest.Open(t, t.TempDir(), opt, programjobs.Config{})
	t.Cleanup(func() { _ = n.Store.Close() })
	f.tasks = n.Tasks
	f.Reader = New(Config{
		Store: n.Store.Parts,
		Node:  "a", Now: now, Queue: n.Queue, Pair: n.Commit.Pair, Kinds: f.tasks.Workers.Kinds, Offers: f.tasks.Workers.Offers,
		Fleet: func(int) api.FleetStatus { return f.fleet }, Unfit: func(*registry.Program, jobs.Needs) string { return "" },
	})
	return f
}

func (f *fixture) submit(kind string, needs jobs.Needs) jobs.ID {
	f.lastID++
	o := jobs.TaskSpec{ID: jobs.ID{f.lastID}, Action: jobs.Action{Kind: kind}, Needs: needs, Retries: 1}
	return jobstest.Must(f.tasks.Dispatcher.Submit(f.t.Context(), []jobs.TaskSpec{o}, jobs.AckDefault))[0].Job.ID
}

// lease requests a gzip job for a worker with 2 cores and 1 GiB.
func (f *fixture) lease(worker string) *jobs.TaskLease {
	has := jobs.Needs{Cores: 2, Memory: 1 << 30, Arch: "amd64"}
	return jobstest.Must(f.tasks.Dispatcher.Lease(f.t.Context(), jobs.LeaseQuery{Kind: "gzip", Worker: worker, Has: has, TTL: 30 * time.Second}))
}

// finish reports the result of a lease after 4 s. An empty failure means success.
func (f *fixture) finish(l *jobs.TaskLease, failure string) {
	f.now = f.now.Add(4 * time.Second)
	r := jobs.TaskReport{Ticket: l.Ticket, Error: failure}
	if failure == "" {
		r.Output = jobstest.Must(f.tasks.Blobs.Receive(f.t.Context(), strings.NewReader("out")))
	}
	jobstest.Must(0, jobstest.Must(f.tasks.Dispatcher.Report(f.t.Context(), []jobs.TaskReport{r}))[0].Err)
}

func (f *fixture) explain(ctx context.Context, id jobs.ID) string {
	e := jobstest.Must(f.Explain(ctx, id))
	return e.Text + "\n" + strings.Join(e.Reasons, "\n")
}

func (f *fixture) expect(id jobs.ID, want ...string) {
	f.t.Helper()
	wantText(f.t, f.explain(f.t.Context(), id), want...)
}

func wantText(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(got, w) {
			t.Errorf("no %q in\n%s", w, got)
		}
	}
}

func TestExplain_namesHostOfRunningJob(t *testing.T) {
	f := newFixture(t)
	id := f.submit("gzip", jobs.Needs{})
	f.lease("run-laptop")
	f.expect(id, "Running on worker run-laptop")
	jobstest.Must(f.store.Browser.Heartbeats().Put(jobs.Invocation{
		Kind: "gzip", Worker: "run-laptop", FirstAt: f.now, LastAt: f.now, Running: []jobs.StartedJob{{ID: id, Host: "h2"}},
	}))
	f.expect(id, "Running on h2")
}

func TestExplain_followsProgramJobThroughItsStates(t *testing.T) {
	f := newFixture(t)
	good, bad, last := f.submit("gzip", jobs.Needs{}), f.submit("gzip", jobs.Needs{}), f.submit("gzip", jobs.Needs{})
	f.expect(good, "Waiting: no worker offers gzip.", "worker --kind gzip=COMMAND")
	l := f.lease("w1")
	f.expect(good, "Running on worker w1", "the lease expires in 30 s")
	f.finish(l, "")
	f.expect(good, "Completed 4 s after submission.")
	f.expect(bad, "Next in the queue")
	f.expect(last, "Queued behind 1 gzip job.", "Each job takes about 4 s")
	jobstest.Must(f.queue.Cancel(t.Context(), []jobs.ID{last}, false, jobs.AckDefault))
	f.expect(last, "Cancelled", "after submission.")

	f.finish(f.lease("w1"), "bad header")
	f.expect(bad, "retrying in", "Attempt 2 of 2", "Attempt 1 on worker w1 failed after 4 s: bad header")
	f.now = f.now.Add(time.Minute)
	jobstest.Must(0, f.tasks.Step(t.Context()))
	f.finish(f.lease("w2"), "bad header")
	f.expect(bad, "Failed: bad header", "The job failed on 2 workers, so check its input")
	if groups := jobstest.Must(f.Status(t.Context())).Failures.Groups; len(groups) != 1 || groups[0].Example != bad.String() {
		t.Errorf("failures = %+v, want job %v", groups, bad)
	}
}

func TestExplain_namesUnmetNeed(t *testing.T) {
	f := newFixture(t)
	f.lease("w")
	for needs, want := range map[jobs.Needs]string{
		{Cores: 3}:          "needs 3 cores, and the largest worker has 2",
		{Memory: 2 << 30}:   "needs 2,048 MiB of memory, and the largest worker has 1,024 MiB",
		{Arch: "arm64"}:     "needs the arm64 architecture",
		{Arch: jobs.NoArch}: "Waiting for the 'workmanager run' that submitted the job",
	} {
		f.expect(f.submit("gzip", needs), want)
	}
}

func TestStatus_drainingWorkerIsNotCounted(t *testing.T) {
	f := newFixture(t)
	f.cfg.ProgramWorkers = f.tasks.Workers.AllWorkers
	for _, worker := range []string{"drained", "kept"} {
		f.submit("gzip", jobs.Needs{})
		f.lease(worker)
	}

	_, roster := f.queue.Shared()
	roster.SetInstructions(map[string]jobs.Instructions{"drained": {Drain: true}})
	st := jobstest.Must(f.Status(t.Context()))
	listed := jobstest.Must(f.tasks.Workers.Census(t.Context(), nil)).Workers("gzip", "")
	if st.AllKinds.ProgramWorkers != 1 || st.Kinds[0].Workers != 1 || len(listed) != 1 {
		t.Errorf("%d workers in all, %d of the kind, and the list %q; want only the kept one", st.AllKinds.ProgramWorkers, st.Kinds[0].Workers, listed)
	}
}

func TestStatus_hidesKindsAndSchedulerMessagesFromClients(t *testing.T) {
	f := newFixture(t)
	_, _, err := f.tasks.Registrar.AddProgram(t.Context(), registry.Program{ID: jobs.ID{99}, Name: "secret", Command: []string{"cat"}}, nil)
	jobstest.Must(0, err)
	id := f.submit("secret", jobs.Needs{})
	f.fleet = api.FleetStatus{Kind: "ec2", Max: 3, Decisions: []api.FleetDecision{{LastAt: f.now, Why: "account 1234", Held: "quota"}}}
	st := jobstest.Must(f.Status(t.Context()))
	wantText(t, st.Forecast.Text, "1 secret job queued")
	wantText(t, st.Plain.Text, "1 program job queued")
	f.expect(id, "account 1234")
	if got := f.explain(rights.WithOwner(t.Context(), "ci"), id); strings.Contains(got, "1234") || !strings.Contains(got, "limited to 0 workers") {
		t.Errorf("a client sees %q, want the limit without the scheduler's message", got)
	}
}

func TestStatus_pausedKindBesideOtherWorkHasNoAlarmAndNoEstimate(t *testing.T) {
	for name, hasWorker := range map[string]bool{"with a worker": true, "without a worker": false} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			if hasWorker {
				f.order(jobs.TaskSpec{})
				f.finish(f.lease("w"), "")
			}
			f.order(jobs.TaskSpec{})
			f.order(jobs.TaskSpec{})
			jobstest.Must(f.tasks.Registrar.SetPause(t.Context(), jobs.Pause{ID: jobs.ID{99}, Kind: "gzip"}, true))

			f.order(jobs.TaskSpec{Action: jobs.Action{Kind: "mail"}})
			jobstest.Must(f.tasks.Dispatcher.Lease(t.Context(), jobs.LeaseQuery{Kind: "mail", Worker: "m", TTL: time.Minute}))

			st := f.status()
			wantText(t, st.Forecast.Text, "2 gzip jobs queued, 0 running")
			for _, got := range []api.Forecast{st.Forecast, st.Plain} {
				if got.State == api.ForecastStalled || got.LeftSeconds != 0 {
					t.Errorf("forecast = %+v, want no stall and no estimate", got)
				}
			}
		})
	}
}

func TestStatus_pauseBecomesForecastOnlyIfAllJobsAreHeld(t *testing.T) {
	f := newFixture(t)
	id := f.submit("gzip", jobs.Needs{})
	jobstest.Must(f.tasks.Registrar.SetPause(t.Context(), jobs.Pause{ID: jobs.ID{99}, Kind: "gzip", By: "ops", Reason: "new disks"}, true))
	f.expect(id, "Waiting: gzip is paused by ops: new disks.")
	st := jobstest.Must(f.Status(t.Context()))
	wantText(t, st.Forecast.Text, "Kind gzip is paused by ops: new disks")
	for _, detail := range []string{"gzip", "ops", "new disks"} {
		if strings.Contains(st.Plain.Text+st.Plain.Reason, detail) {
			t.Errorf("the clients' forecast reveals %q: %+v", detail, st.Plain)
		}
	}
	if !st.Forecast.Paused || !st.Plain.Paused {
		t.Errorf("got the forecasts %+v and %+v, want both paused", st.Forecast, st.Plain)
	}

	hash := jobs.Job{ID: jobs.ID{50}, V1: jobs.Value{1}, Iterations: 1000}
	jobstest.Must(f.queue.Enqueue(t.Context(), []jobs.Job{hash}, jobs.AckDefault))
	f.expect(hash.ID, "Waiting: no worker is connected.")
	wantText(t, jobstest.Must(f.Status(t.Context())).Forecast.Text, "1 hash job queued, and no worker is connected")
	f.sample(t.Context(), f.now)
	if got := f.History(false).Queued; len(got) != 1 || got[0] != 2 {
		t.Errorf("history has %v queued, want the hash job and the program job", got)
	}
}

func TestStatus_launchDoesNotExtendTheWaitForAHashWorker(t *testing.T) {
	f := newFixture(t)
	f.fleet = api.FleetStatus{Kind: "ec2", Max: 1}
	hash := jobs.Job{ID: jobs.ID{50}, V1: jobs.Value{1}, Iterations: 1 << 40}
	jobstest.Must(f.queue.Enqueue(t.Context(), []jobs.Job{hash}, jobs.AckDefault))

	for minute := range 7 {
		f.fleet.Instances = []api.Instance{{State: "booting", LaunchedAt: new(f.now)}}
		st := jobstest.Must(f.Status(t.Context()))
		if got, want := isWorkerExpected(&st), minute < 5; got != want || st.NoHashWorkerSince == nil {
			t.Errorf("after %d min without a worker since %v: expected is %t, want %t", minute, st.NoHashWorkerSince, got, want)
		}
		f.now = f.now.Add(time.Minute)
	}

	jobstest.Must(f.queue.Cancel(t.Context(), []jobs.ID{hash.ID}, false, jobs.AckDefault))
	if got := jobstest.Must(f.Status(t.Context())).NoHashWorkerSince; got != nil {
		t.Errorf("without jobs: got %v, want nil", got)
	}
}

func TestExplain_purgedProgramJobHasNoCheckpoints(t *testing.T) {
	f := newFixture(t)
	id := f.submit("gzip", jobs.Needs{})
	f.finish(f.lease("w"), "")
	jobstest.Must(f.queue.Cancel(t.Context(), []jobs.ID{id}, true, jobs.AckDefault))

	const want = "Completed 4 s after submission.\nThe input, the output and the logs were purged."
	if got := f.explain(t.Context(), id); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestStatus_listsANewCauseAmongMoreFrequentOnes(t *testing.T) {
	f := newFixture(t)
	fail := func(cause string) {
		f.order(jobs.TaskSpec{})
		f.finish(f.lease("w"), cause)
	}
	for i := range 2 * failureGroups {
		fail(fmt.Sprint("exit ", i/2))
	}
	fail("new")

	groups := f.status().Failures.Groups
	if len(groups) != failureGroups || groups[failureGroups-1].Error != "new" {
		t.Errorf("got %+v, want %d groups that end with the new cause", groups, failureGroups)
	}
}
