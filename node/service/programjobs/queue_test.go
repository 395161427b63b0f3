package programjobs_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
	"workmanager/jobs/rights/rightstest"
	"workmanager/jobs/store"
	"workmanager/node/service/hashjobs"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

// fixture has the parts of a Queue on a real store, with a fake clock.
type fixture struct {
	*programjobs.Queue
	*programjobs.Catalog
	*programjobs.Blobs
	*programjobs.Workers
	*programjobs.Dispatcher
	*programjobs.Registrar
	*programjobs.Runs

	t     *testing.T
	queue *hashjobs.Queue
	store *store.Store
	dir   string
	runs  registry.FleetRuns

	limits jobs.Limits // of the store, from the next open

	mu  sync.Mutex // guards now
	now time.Time
}

func (f *fixture) clock() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now
}

func (f *fixture) pass(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.now = f.now.Add(d)
}

func start(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{t: t, dir: t.TempDir(), now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	f.open(false)
	t.Cleanup(f.close)
	return f
}

func (f *fixture) close() {
	if err := f.store.Close(); err != nil {
		f.t.Error(err)
	}
}

// open starts the node.
func (f *fixture) open(isPrivate bool) {
	f.t.Helper()
	f.use(programjobstest.Open(f.t, f.dir, store.Options{Now: f.clock, Limits: f.limits}, programjobs.Config{
		IsPrivate: isPrivate, Retention: 30 * 24 * time.Hour, FleetRuns: f.runs, HasClient: func(name string) bool { return name == "web" },
	}))
}

func (f *fixture) use(n *programjobstest.Node) {
	f.Queue, f.queue, f.store = n.Tasks, n.Queue, n.Store
	f.Catalog, f.Blobs, f.Workers = n.Tasks.Catalog, n.Tasks.Blobs, n.Tasks.Workers
	f.Dispatcher, f.Registrar, f.Runs = n.Tasks.Dispatcher, n.Tasks.Registrar, n.Tasks.Runs
}

func (f *fixture) submit(id byte, owner, kind string) jobs.Job {
	f.t.Helper()
	return f.submitInRun(id, owner, kind, "")
}

func (f *fixture) submitInRun(id byte, owner, kind, run string) jobs.Job {
	f.t.Helper()
	spec := jobs.TaskSpec{ID: jobs.ID{id}, Owner: owner, Action: jobs.Action{Kind: kind}, Tags: jobs.Tags{Run: run}}
	out, err := f.Submit(f.t.Context(), []jobs.TaskSpec{spec}, jobs.AckDefault)
	jobstest.Check(f.t, err)
	return out[0].Job
}

// ask returns the lease that a worker gets now for kind k, or nil.
func (f *fixture) ask(worker string, ttl time.Duration) *jobs.TaskLease {
	f.t.Helper()
	l, err := f.Lease(f.t.Context(), jobs.LeaseQuery{Kind: "k", Worker: worker, TTL: ttl})
	jobstest.Check(f.t, err)
	return l
}

// advance moves the clock in steps of a second, as a running node sees it.
func (f *fixture) advance(d time.Duration) {
	f.t.Helper()
	for ; d > 0; d -= time.Second {
		f.pass(min(d, time.Second))
		f.step()
	}
}

func (f *fixture) view(id jobs.ID) jobs.View {
	f.t.Helper()
	v, err := f.queue.Job(f.t.Context(), id, 0)
	jobstest.Check(f.t, err)
	return v
}

func (f *fixture) order(o jobs.TaskSpec) jobs.Outcome {
	f.t.Helper()
	o.Action.Kind = "k"
	out, err := f.Submit(f.t.Context(), []jobs.TaskSpec{o}, jobs.AckDefault)
	jobstest.Check(f.t, err)
	return out[0]
}

// end reports a failure, or an empty output if reason is "".
func (f *fixture) end(l *jobs.TaskLease, reason string) error {
	f.t.Helper()
	if l == nil {
		f.t.Fatal("the worker got no job")
	}
	report := jobs.TaskReport{Ticket: l.Ticket, Error: reason}
	if reason == "" {
		report.Output = f.upload("")
	}
	out, err := f.Report(f.t.Context(), []jobs.TaskReport{report})
	jobstest.Check(f.t, err)
	return out[0].Err
}

func (f *fixture) mustEnd(l *jobs.TaskLease, reason string) {
	f.t.Helper()
	jobstest.Check(f.t, f.end(l, reason))
}

func (f *fixture) step() {
	f.t.Helper()
	if hasFakeClock := !f.clock().IsZero(); hasFakeClock {
		f.store.Leases.TakeOutage() // a commit that was slow in real time must not extend a lease
	}
	jobstest.Check(f.t, f.Step(f.t.Context()))
}

// upload stores a blob until the node is closed.
func (f *fixture) upload(text string) jobs.Upload {
	f.t.Helper()
	u, err := f.Receive(f.t.Context(), strings.NewReader(text))
	jobstest.Check(f.t, err)
	return u
}

func (f *fixture) want(what string, got, want any) {
	f.t.Helper()
	if got != want {
		f.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// code returns the code of err, or "" for nil.
func code(err error) jobs.Code {
	if err == nil {
		return ""
	}
	return jobs.CodeOf(err)
}

func TestLease_newJobWakesPollsForItsKindOrOwner(t *testing.T) {
	f := start(t)
	got := make(chan jobs.ID, 3)
	wait := func(owner, kind string) {
		go func() {
			l, err := f.Lease(rights.WithView(t.Context(), owner), jobs.LeaseQuery{Kind: kind, Worker: owner + kind, Wait: jobs.MaxWait, TTL: time.Hour})
			if err != nil || l == nil {
				t.Errorf("%s, kind %q: %v, %v", owner, kind, l, err)
				got <- jobs.ID{}
				return
			}
			got <- l.Job.ID
		}()
		for len(f.Offers(jobs.Job{Kind: "k", Owner: owner}, "r", false)) == 0 { // until it waits
			time.Sleep(time.Millisecond)
		}
	}
	take := func(id byte, owner, kind string) {
		t.Helper()
		j := f.submitInRun(id, owner, kind, "r")
		select {
		case id := <-got:
			if id != j.ID {
				t.Fatalf("job %v was taken, want %v", id, j.ID)
			}
		case <-time.After(time.Minute):
			t.Fatalf("job %v was not leased", j.ID)
		}
	}
	wait("anna", "")
	wait("ben", "k")
	take(1, "anna", "other")
	take(2, "ben", "k")
	wait("", "k") // last, because this poll would take ben's job too
	take(3, "cara", "k")
}

func TestOffers_renewalsKeepAWorkerPresent(t *testing.T) {
	f := start(t)
	j := f.submitInRun(1, "anna", "k", "r")
	has := jobs.Needs{Cores: 4}
	l, err := f.Lease(rights.WithView(t.Context(), "anna"), jobs.LeaseQuery{Worker: "w", Has: has, TTL: 24 * time.Hour})
	if err != nil || l == nil {
		t.Fatal(l, err)
	}
	offers := func(j jobs.Job) int { return len(f.Offers(j, "r", false)) }
	for range 5 { // it asks for nothing else
		if offers(j) != 1 || offers(jobs.Job{Kind: "other", Owner: "anna"}) != 1 || offers(jobs.Job{Kind: "k", Owner: "ben"}) != 0 {
			t.Fatalf("%d offers for anna's job, %d for another of hers, %d for ben's, want 1, 1, 0", offers(j), offers(jobs.Job{Kind: "other", Owner: "anna"}), offers(jobs.Job{Kind: "k", Owner: "ben"}))
		}
		f.pass(50 * time.Second)
		if _, err := f.Renew(context.Background(), l.Ticket, 24*time.Hour, -1); err != nil {
			t.Fatal(err)
		}
	}
	if f.pass(10 * time.Minute); offers(j) != 0 {
		t.Error("a worker is still present 10 minutes after its last request")
	}
}

func TestBacklog_countsRegisteredKindsOnly(t *testing.T) {
	f, ctx := start(t), t.Context()
	_, _, err := f.AddProgram(ctx, registry.Program{ID: jobs.ID{9}, Name: "k", Command: []string{"cat"}, Needs: jobs.Needs{Cores: 2}, Expect: time.Hour}, nil)
	jobstest.Check(t, err)
	for id, kind := range []string{"k", "k", "k", "not-registered"} {
		f.submit(byte(id+1), "anna", kind)
	}
	_, err = f.Submit(ctx, []jobs.TaskSpec{{ID: jobs.ID{8}, Action: jobs.Action{Kind: "k"}, Needs: jobs.Needs{Arch: jobs.NoArch}}}, jobs.AckDefault)
	jobstest.Check(t, err)
	jobstest.Check(t, f.queue.Instruct(ctx, ec2.Instructions{Drain: []string{"i-drains"}}))
	jobstest.Check(t, f.queue.OrderQuarantine(ctx, "add", "i-wrong", "ops", "a test"))
	for name, want := range map[string]bool{"i-drains": false, "i-wrong": false, "i-good": true} {
		if l, err := f.Lease(rightstest.WithWorker(ctx, ""), jobs.LeaseQuery{Worker: name, TTL: time.Hour}); err != nil || (l != nil) != want {
			t.Errorf("%s gets %v (%v)", name, l, err)
		}
	}
	all, err := f.Backlog(ctx)
	jobstest.Check(t, err)
	if len(all) != 2 || all[1].Unserved != (registry.UnservedJobs{Count: 1, Owner: "anna"}) || len(all[1].Queued) > 0 {
		t.Fatalf("the backlog is %+v", all)
	}
	if all[0].Run != time.Hour || len(all[0].Running) != 1 || all[0].Running[0].Worker != "i-good" ||
		len(all[0].Queued) != 1 || all[0].Queued[0] != (registry.QueuedJobs{Needs: jobs.Needs{Cores: 2}, Count: 2}) {
		t.Errorf("the backlog is %+v", all)
	}
}
