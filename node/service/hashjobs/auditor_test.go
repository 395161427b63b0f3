package hashjobs

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// verifiedQueue is a queue whose verifier runs only in check, and its log.
type verifiedQueue struct {
	*Queue
	t    *testing.T
	dir  string
	logs strings.Builder

	beforeCommit func() // called once, in the next transaction, before its commit
}

func newVerifiedQueue(t *testing.T, rate float64) *verifiedQueue {
	a := &verifiedQueue{t: t, dir: t.TempDir()}
	a.open(rate)
	return a
}

func (a *verifiedQueue) open(rate float64) {
	a.t.Helper()
	a.Queue = openQueue(a.t, a.dir, func(o *store.Options, cfg *Config) {
		beforeCommit := o.OnStamp
		o.OnStamp = func(changed []jobs.Changed) {
			beforeCommit(changed)
			if f := a.beforeCommit; f != nil {
				a.beforeCommit = nil
				f()
			}
		}
		cfg.AuditRate, cfg.Log = rate, slog.New(slog.NewTextHandler(&a.logs, nil))
		o.Log = cfg.Log
	})
	take(a.t, a.Queue, 1) // fills the window for the first time
}

// restart opens the queue as after a kill of the node.
func (a *verifiedQueue) restart() {
	a.t.Helper()
	if err := a.commit.Store.Close(); err != nil {
		a.t.Fatal(err)
	}
	a.open(0)
}

// leaseTo leases one job to a worker.
func (a *verifiedQueue) leaseTo(worker string) jobs.Lease {
	a.t.Helper()
	l, _ := a.grant(jobs.Worker{Name: worker, Cores: 1}, jobs.Capacity{Jobs: 1})
	if len(l) != 1 {
		a.t.Fatalf("%d leases for worker %s, want 1", len(l), worker)
	}
	return l[0]
}

// reportAt reports the true value at an iteration of the chain, or a wrong one.
func (a *verifiedQueue) reportAt(worker string, l jobs.Lease, kind jobs.ReportKind, done uint64, right bool) jobs.Verdict {
	a.t.Helper()
	return a.report(worker, l, kind, jobs.Progress{Done: done, Value: jobstest.ValueAt(l.V1, done, right)})
}

func (a *verifiedQueue) report(worker string, l jobs.Lease, kind jobs.ReportKind, p jobs.Progress) jobs.Verdict {
	a.t.Helper()
	v, err := a.Report(a.t.Context(), jobs.Worker{Name: worker, Cores: 1}, []jobs.Report{{
		LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: kind, Progress: p}})
	if err != nil {
		a.t.Fatal(err)
	}
	return v[0]
}

// check runs the verifier until nothing is pending.
func (a *verifiedQueue) check() {
	a.t.Helper()
	if err := a.verifier.Check(a.t.Context()); err != nil {
		a.t.Fatal(err)
	}
	if st := a.verifier.Status(); st.Running != 0 || st.Disputed+st.Doubted+st.Samples != 0 {
		a.t.Errorf("not all is checked: %+v", st)
	}
}

// want checks a job's value, and whether it was verified.
func (a *verifiedQueue) want(l jobs.Lease, verified bool) {
	a.t.Helper()
	j, found, err := a.store.JobTable.Job(a.t.Context(), l.ID)
	if err != nil || !found {
		a.t.Fatal(found, err)
	}
	if j.Rank != jobs.Completed || j.Result != jobstest.ValueAt(l.V1, l.Iterations, true) || j.Verified != verified {
		a.t.Errorf("job %s is %v, its value right: %v, verified: %v; want completed, right, %v", j.ID, j.Rank, j.Result == jobstest.ValueAt(l.V1, l.Iterations, true), j.Verified, verified)
	}
	cached := a.cache.get(j)
	if !verified && a.verifier.PredatesQuarantine(j.CreatedAt) {
		if cached != nil {
			a.t.Errorf("job %s: the cache returns an unverified value from before a quarantine", j.ID)
		}
	} else if cached == nil || *cached != j.Result {
		a.t.Errorf("job %s: the cache has not the value of the row", j.ID)
	}
}

// quarantinedNames returns the quarantined workers.
func (a *verifiedQueue) quarantinedNames() []string {
	var names []string
	for _, b := range a.verifier.Status().Quarantined {
		names = append(names, b.Worker)
	}
	slices.Sort(names)
	return names
}

// The correct value is found by recomputing, the worker at fault is
// quarantined, and its other results are recomputed.
func TestAudit_differentValuesQuarantineTheWrongWorker(t *testing.T) {
	a := newVerifiedQueue(t, 0)
	jobstest.Enqueue(t, a.Queue, 5, 0)
	other := a.leaseTo("liar")
	a.reportAt("liar", other, jobs.ReportValue, 1000, false)
	fine := a.leaseTo("liar")
	a.reportAt("liar", fine, jobs.ReportValue, 1000, true)
	job := a.leaseTo("liar")
	late := job
	a.reportAt("liar", job, jobs.ReportValue, 1000, false)
	held := a.leaseTo("liar")
	if a.verifier.Alarms() != 0 {
		t.Fatal("an alarm before there were two values")
	}
	a.reportAt("honest", late, jobs.ReportValue, 1000, true)
	if n := a.verifier.Alarms(); n != 1 {
		t.Errorf("%d alarms, want 1", n)
	}
	a.check()
	a.want(job, true)
	a.want(other, true)
	a.want(fine, true)
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"liar"}) {
		t.Errorf("quarantined: %v, want the liar", got)
	}
	if n := a.verifier.Alarms(); n != 2 {
		t.Errorf("%d alarms, want 2: another value of it was wrong", n)
	}
	if l, err := a.Lease(t.Context(), jobs.Worker{Name: "liar"}, jobs.Capacity{Jobs: 1, Wait: time.Millisecond}); err != nil || len(l) != 0 {
		t.Errorf("a quarantined worker got %d leases, %v", len(l), err)
	}
	if v := a.reportAt("liar", held, jobs.ReportValue, 1000, true); v != jobs.Lost {
		t.Errorf("a quarantined worker's report was %v, want lost", v)
	}
	if a.table.Waiting() != 2 || a.hasIdleWorkers() {
		t.Errorf("%d jobs wait, want both that nobody computed", a.table.Waiting())
	}
	st := a.verifier.Status()
	if st.Settled != 2 || st.Wrong != 2 || st.Quarantined[0].Reason == "" || st.Quarantined[0].ID != job.ID.String() || len(st.Alarms) != 2 {
		t.Errorf("status: %+v", st)
	}
	if logs := a.logs.String(); strings.Count(logs, "quarantined") != 1 || strings.Contains(logs, jobstest.ValueAt(job.V1, 1000, true).String()) {
		t.Errorf("logged:\n%s", logs)
	}
	// A second dispute of a settled job changes nothing.
	head := a.store.JobTable.Head()
	a.reportAt("liar2", late, jobs.ReportValue, 1000, false)
	a.check()
	if a.store.JobTable.Head() != head {
		t.Error("a verified value was written again")
	}
	if len(a.quarantinedNames()) != 1 {
		t.Errorf("quarantined: %v; it is unknown from where the other computed", a.quarantinedNames())
	}
	for range 2 {
		a.reportAt("liar2", late, jobs.ReportValue, 1000, false)
		a.check()
	}
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"liar", "liar2"}) {
		t.Errorf("quarantined: %v, want the second too after three wrong values", got)
	}
}

// The worker that resumed from the wrong checkpoint is not blamed.
//
// Guarantee: wrong-values.
func TestAudit_blamesTheSourceOfAWrongCheckpoint(t *testing.T) {
	a := newVerifiedQueue(t, 0)
	jobstest.Enqueue(t, a.Queue, 1, 0)
	l := a.leaseTo("bad")
	wrong := jobs.Progress{Done: 500, Value: jobstest.ValueAt(l.V1, 500, false)}
	a.report("bad", l, jobs.ReportHandBack, wrong)
	l = a.leaseTo("good")
	if l.Start != wrong {
		t.Fatalf("the lease begins at %d, want at the wrong checkpoint", l.Start.Done)
	}
	a.report("good", l, jobs.ReportValue, jobs.Progress{Done: 1000, Value: jobstest.ComputeOn(wrong.Value, 500, 1000)})
	a.reportAt("third", l, jobs.ReportValue, 1000, true)
	a.check()
	a.want(l, true)
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"bad"}) {
		t.Errorf("quarantined: %v, want who made the wrong checkpoint", got)
	}
}

// The first reports of a worker are all checked, including progress. A wrong report rolls the job
// back to another worker's progress.
func TestAudit_checksAllEarlyReportsOfAWorker(t *testing.T) {
	a := newVerifiedQueue(t, 1e-9)
	jobstest.Enqueue(t, a.Queue, 2, 0)
	l := a.leaseTo("good")
	a.reportAt("good", l, jobs.ReportProgress, 200, true)
	a.reportAt("good", l, jobs.ReportHandBack, 300, true)
	a.check()
	if a.verifier.Status().Checked != 2 || a.verifier.Alarms() != 0 {
		t.Fatalf("%d checked, %d alarms, want 2 and 0", a.verifier.Status().Checked, a.verifier.Alarms())
	}
	l = a.leaseTo("bad") // the shortest job is first
	if l.Start.Done != 300 {
		t.Fatalf("the lease begins at %d", l.Start.Done)
	}
	a.reportAt("bad", l, jobs.ReportProgress, 400, true)
	a.reportAt("bad", l, jobs.ReportProgress, 500, false)
	a.check()
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"bad"}) || a.verifier.Alarms() != 1 {
		t.Fatalf("quarantined: %v with %d alarms, want bad and 1", got, a.verifier.Alarms())
	}
	if v := a.reportAt("bad", l, jobs.ReportValue, 1000, false); v != jobs.Lost {
		t.Errorf("its value was %v, want lost", v)
	}
	// The value is not accepted from another worker either: the start value is unknown.
	if v := a.reportAt("bad's friend", l, jobs.ReportValue, 1000, false); v != jobs.Lost {
		t.Errorf("a value under the lease of before was %v, want lost", v)
	}
	l = a.leaseTo("good")
	if l.Start != (jobs.Progress{Done: 300, Value: jobstest.ValueAt(l.V1, 300, true)}) {
		t.Errorf("the next lease begins at %d, want 300", l.Start.Done)
	}
	a.reportAt("good", l, jobs.ReportValue, 1000, true)
	a.check()
	a.want(l, false)

	// A wrong value of a new worker is found at once.
	l = a.leaseTo("worse")
	a.reportAt("worse", l, jobs.ReportValue, 1000, false)
	a.check()
	a.want(l, true)
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"bad", "worse"}) {
		t.Errorf("quarantined: %v, want bad and worse", got)
	}
}
