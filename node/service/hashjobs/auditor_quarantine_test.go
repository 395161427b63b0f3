package hashjobs

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// completeWrongly reports a wrong value of a job from a remote worker, and the right value from
// another worker. The verifier is not run.
func (a *verifiedQueue) completeWrongly(liar string) jobs.Lease {
	a.t.Helper()
	jobstest.Enqueue(a.t, a.Queue, 1, 0)
	l, _ := a.grant(jobstest.Elsewhere(liar), jobs.Capacity{Jobs: 1})
	if len(l) != 1 {
		a.t.Fatalf("%d leases, want 1", len(l))
	}
	a.value(liar, l[0], false)
	return l[0]
}

func (a *verifiedQueue) value(worker string, l jobs.Lease, right bool) jobs.Verdict {
	a.t.Helper()
	v, err := a.Report(a.t.Context(), jobstest.Elsewhere(worker), []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue,
		Progress: jobs.Progress{Done: l.Iterations, Value: jobstest.ValueAt(l.V1, l.Iterations, right)}}})
	if err != nil {
		a.t.Fatal(err)
	}
	return v[0]
}

// The quarantine and the reason persist until an operator lifts the quarantine.
func TestQuarantine_survivesARestart(t *testing.T) {
	a := newVerifiedQueue(t, 0)
	l := a.completeWrongly("liar")
	a.value("honest", l, true)
	a.check()
	a.restart()
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"liar"}) {
		t.Fatalf("quarantined after a restart: %v, want the liar", got)
	}
	q := a.verifier.Status().Quarantined[0]
	if q.ID != l.ID.String() || q.Done != l.Iterations || q.Said != quarantine.PrintOf(jobstest.ValueAt(l.V1, l.Iterations, false)).String() ||
		q.Right != quarantine.PrintOf(jobstest.ValueAt(l.V1, l.Iterations, true)).String() || q.Node != "a" || q.By != "" || q.State != api.StateQuarantined || q.Inside || time.Since(q.At) > time.Minute {
		t.Errorf("shown as %+v", q)
	}
	jobstest.Enqueue(t, a.Queue, 2, 0)
	for _, w := range []jobs.Worker{jobstest.Elsewhere("liar"), {Name: "liar", Instance: "2", Cores: 1}} {
		if got, err := a.Lease(t.Context(), w, jobs.Capacity{Jobs: 1, Wait: time.Millisecond}); err != nil || len(got) != 0 {
			t.Errorf("%s got %d leases, %v", w.Key(), len(got), err)
		}
	}
	if got, _ := a.grant(jobs.Worker{Name: "liar", Cores: 1}, jobs.Capacity{Jobs: 1}); len(got) != 1 {
		t.Error("the worker inside a node of that name is taken for it")
	}

	if err := a.OrderQuarantine(t.Context(), api.QuarantineLift, "nobody", "ops", ""); jobs.CodeOf(err) != jobs.CodeNotFound {
		t.Errorf("lifting a quarantine that does not exist: %v", err)
	}
	if got := a.Instructions(jobs.Worker{Name: "liar", Instance: "1"}).Quarantined; got == "" {
		t.Error("the worker gets no reason")
	}
	if err := a.OrderQuarantine(t.Context(), api.QuarantineLift, "liar", "ops", "new memory"); err != nil {
		t.Fatal(err)
	}
	if got, err := a.Lease(t.Context(), jobstest.Elsewhere("liar"), jobs.Capacity{Jobs: 1, Wait: time.Millisecond}); err != nil || len(got) != 1 {
		t.Errorf("%d leases after it was lifted, %v, want 1", len(got), err)
	}
	a.restart()
	if got := a.quarantinedNames(); len(got) != 0 {
		t.Errorf("quarantined after it was lifted and a restart: %v", got)
	}
	list, err := a.QuarantineList(t.Context())
	if err != nil || len(list.Quarantines) != 1 || !list.Replicated || list.Quarantines[0].State != api.StateLifted || list.Quarantines[0].By != "ops" || list.Quarantines[0].Reason != "new memory" {
		t.Errorf("the list: %+v, %v", list, err)
	}
	// Wrong again, quarantined again.
	l = a.completeWrongly("liar")
	a.value("honest", l, true)
	a.check()
	if rows, _ := a.Quarantines(); len(rows) != 1 || !rows[0].Barred || rows[0].Worker != "liar" || rows[0].Turn != 3 {
		t.Errorf("quarantined: %+v", rows)
	}
}

// A quarantined worker's results are recomputed whatever the timing, and so are the results built
// on the worker's progress.
func TestQuarantine_duringACommitRecomputesTheValue(t *testing.T) {
	quarantined := func(a *verifiedQueue) {
		a.verifier.Merge(quarantine.Record{Subject: quarantine.Subject{Worker: "liar"}, Turn: 1, Barred: true, Since: time.Now(), Node: "b", Reason: "test"})
	}
	half := func(a *verifiedQueue) jobs.Lease { // the liar computes half of a job, and another worker continues
		l := a.reportWrong("liar", jobs.ReportHandBack, 500)
		next, _ := a.grant(jobstest.Elsewhere("good"), jobs.Capacity{Jobs: 1})
		if len(next) != 1 || next[0].Start.Done != 500 {
			t.Fatalf("%+v, want the job from 500 on", next)
		}
		next[0].Start.Value = jobstest.ComputeOn(next[0].Start.Value, 500, l.Iterations)
		return next[0]
	}
	tell := func(a *verifiedQueue, worker string, l jobs.Lease, v jobs.Value) {
		if _, err := a.Report(t.Context(), jobstest.Elsewhere(worker), []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue,
			Progress: jobs.Progress{Done: l.Iterations, Value: v}}}); err != nil {
			t.Fatal(err)
		}
	}
	for name, f := range map[string]func(a *verifiedQueue) jobs.Lease{
		"its value": func(a *verifiedQueue) jobs.Lease {
			jobstest.Enqueue(t, a.Queue, 1, 0)
			l, _ := a.grant(jobstest.Elsewhere("liar"), jobs.Capacity{Jobs: 1})
			a.beforeCommit = func() { quarantined(a) }
			tell(a, "liar", l[0], jobstest.ValueAt(l[0].V1, l[0].Iterations, false))
			return l[0]
		},
		"a value made of its checkpoint": func(a *verifiedQueue) jobs.Lease {
			l := half(a)
			a.beforeCommit = func() { quarantined(a) }
			tell(a, "good", l, l.Start.Value)
			return l
		},
		"a value made of its checkpoint before": func(a *verifiedQueue) jobs.Lease {
			l := half(a)
			tell(a, "good", l, l.Start.Value)
			quarantined(a)
			return l
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newVerifiedQueue(t, 0)
			l := f(a)
			jobstest.Check(t, a.verifier.Save(t.Context()))
			a.restart() // the doubt was saved with the quarantine
			a.check()
			a.want(l, true)
		})
	}
}

// reportWrong has a remote worker lease a new job and report a wrong value at an
// iteration.
func (a *verifiedQueue) reportWrong(worker string, kind jobs.ReportKind, done uint64) jobs.Lease {
	a.t.Helper()
	jobstest.Enqueue(a.t, a.Queue, 1, 0)
	l, _ := a.grant(jobstest.Elsewhere(worker), jobs.Capacity{Jobs: 1})
	if len(l) != 1 {
		a.t.Fatalf("%d leases, want 1", len(l))
	}
	if _, err := a.Report(a.t.Context(), jobstest.Elsewhere(worker), []jobs.Report{{LeaseRef: l[0].LeaseRef, V1: l[0].V1, Iterations: l[0].Iterations, Kind: kind,
		Progress: jobs.Progress{Done: done, Value: jobstest.ValueAt(l[0].V1, done, false)}}}); err != nil {
		a.t.Fatal(err)
	}
	return l[0]
}

// A waiting worker gets jobs as soon as the quarantine is lifted, not at the end of the long poll.
func TestQuarantine_liftingWakesAWaitingWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newVerifiedQueue(t, 0)
		jobstest.Enqueue(t, a.Queue, 1, 0)
		if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, "w1", "ops", ""); err != nil {
			t.Fatal(err)
		}
		got := make(chan int, 1)
		go func() {
			l, err := a.Lease(t.Context(), jobstest.Elsewhere("w1"), jobs.Capacity{Jobs: 1, Wait: time.Minute})
			if err != nil {
				t.Error(err)
			}
			got <- len(l)
		}()
		synctest.Wait()
		begin := time.Now()
		for _, other := range []string{"w2", "w1"} { // the quarantine of another changes nothing
			if len(got) != 0 {
				t.Error("it got something before")
			}
			if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, "w2", "ops", ""); err != nil {
				t.Fatal(err)
			}
			if err := a.OrderQuarantine(t.Context(), api.QuarantineLift, other, "ops", ""); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if n := <-got; n != 1 || time.Since(begin) != 0 {
			t.Errorf("%d leases after %v, want 1 at once", n, time.Since(begin))
		}
	})
}

// An operator's quarantine ends a worker's leases, and the worker's results are recomputed.
func TestQuarantine_byAnOperatorEndsLeases(t *testing.T) {
	a := newVerifiedQueue(t, 0)
	done := a.completeWrongly("w")
	jobstest.Enqueue(t, a.Queue, 1, 0)
	held, _ := a.grant(jobstest.Elsewhere("w"), jobs.Capacity{Jobs: 1})
	for range 2 { // safe to repeat
		if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, "w", "ops", "smells of smoke"); err != nil {
			t.Fatal(err)
		}
	}
	if a.table.Holds(held[0].LeaseRef) || a.value("w", held[0], true) != jobs.Lost {
		t.Error("it has its lease still")
	}
	a.check()
	a.want(done, true)
	if q := a.verifier.Status().Quarantined; len(q) != 1 || q[0].By != "ops" || q[0].Reason != "smells of smoke" || q[0].ID != "" {
		t.Errorf("shown as %+v", q)
	}
	// A node's name includes the built-in worker.
	if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, "a", "", ""); err != nil {
		t.Fatal(err)
	}
	if got, _ := a.grant(jobs.Worker{Name: "a", Cores: 1}, jobs.Capacity{Jobs: 1}); len(got) != 0 || len(a.quarantinedNames()) != 3 {
		t.Errorf("the node's own worker got %d leases; quarantined: %v", len(got), a.quarantinedNames())
	}
	if err := a.OrderQuarantine(t.Context(), api.QuarantineLift, "a", "", ""); err != nil || len(a.quarantinedNames()) != 1 {
		t.Errorf("%v; quarantined: %v", err, a.quarantinedNames())
	}
	for _, bad := range []string{"", "a/b", "a\nb", strings.Repeat("w", 253)} {
		if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, bad, "", ""); jobs.CodeOf(err) != jobs.CodeInvalid {
			t.Errorf("worker %q: %v", bad, err)
		}
	}
}

// A disputed value is recomputed even after a kill, whether a worker or the peer reported the other
// value. So are the results of a faulty worker.
func TestDisputes_surviveARestart(t *testing.T) {
	a := newVerifiedQueue(t, 0)
	said := a.completeWrongly("liar")
	a.value("honest", said, true) // two values; the report is answered
	came := a.completeWrongly("liar2")
	row, found, err := a.store.JobTable.Row(t.Context(), came.ID)
	if err != nil || !found {
		t.Fatal(found, err)
	}
	row.Job.Result, row.LSeq = jobstest.ValueAt(came.V1, came.Iterations, true), 1
	if err := a.store.Replica.SetPeer(t.Context(), "b", "", ""); err != nil {
		t.Fatal(err)
	}
	boot := jobs.ID{7}
	if _, err := a.store.Replica.Receive(t.Context(), jobs.Chunk{Peer: "b", Boot: boot, Reset: true, Rows: []jobs.Row{row}, Next: jobs.Cursor{Boot: boot, At: 1, SeenHead: 1}}); err != nil {
		t.Fatal(err)
	}
	a.restart()
	if d, err := a.store.Replica.Doubts(t.Context(), 10); err != nil || len(d) != 2 || !d[0].Disputed || !d[1].Disputed {
		t.Fatalf("the store doubts %v, %v", d, err)
	}
	a.check()
	a.want(said, true)
	a.want(came, true)
	if got := a.quarantinedNames(); len(got) != 0 {
		t.Errorf("quarantined: %v, though no worker is known to have reported it", got)
	}
	if err := a.verifier.Save(t.Context()); err != nil {
		t.Fatal(err)
	}
	if d, err := a.store.Replica.Doubts(t.Context(), 10); err != nil || len(d) != 0 {
		t.Errorf("doubted when all is settled: %v, %v", d, err)
	}

	// All results of a quarantined worker must be recomputed.
	a = newVerifiedQueue(t, 0)
	var others []jobs.Lease
	for range 3 {
		others = append(others, a.completeWrongly("liar3"))
	}
	if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, "liar3", "", ""); err != nil {
		t.Fatal(err)
	}
	if err := a.verifier.Save(t.Context()); err != nil { // a step later
		t.Fatal(err)
	}
	a.restart()
	a.check()
	for _, l := range others {
		a.want(l, true)
	}
}

// Disputes that do not fit into memory are loaded from the
// store later, and none is lost.
func TestDisputes_overflowIsLoadedLater(t *testing.T) {
	tier.Long(t)
	a := newVerifiedQueue(t, 0)
	const n = 1536 // half more than a verifier has room for
	jobstest.Enqueue(t, a.Queue, n, 0)
	var all []jobs.Lease
	var doubts []store.Doubt
	for len(all) < n {
		l, _ := a.grant(jobstest.Elsewhere("w"), jobs.Capacity{Jobs: n, Iterations: 1 << 60})
		for i := range l {
			a.value("w", l[i], false)
			doubts = append(doubts, store.Doubt{ID: l[i].ID, Disputed: true})
		}
		all = append(all, l...)
		if len(l) == 0 {
			t.Fatal("no leases")
		}
	}
	if err := a.store.Replica.Distrust(t.Context(), store.Distrust{Doubts: doubts}); err != nil {
		t.Fatal(err)
	}
	a.restart()
	a.check()
	for _, l := range all {
		if j, _, err := a.store.JobTable.Job(t.Context(), l.ID); err != nil || !j.Verified || j.Result != jobstest.ValueAt(l.V1, l.Iterations, true) {
			t.Errorf("job %s: verified %v, %v", l.ID, j.Verified, err)
		}
	}
	if st := a.verifier.Status(); st.Settled != int64(n) || st.Skipped != 0 {
		t.Errorf("%d settled of %d, %d skipped", st.Settled, n, st.Skipped)
	}
}
