package hashjobs

import (
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// fromPeer delivers a job's row from the peer, with a checkpoint that a worker
// misreported there.
func (a *verifiedQueue) fromPeer(id jobs.ID, p jobs.Progress) {
	a.t.Helper()
	e, err := a.store.JobTable.Record(a.t.Context(), []store.Fact{{ID: id, Apply: func(j jobs.Job, _ store.Clock) (jobs.Job, bool) { return j.Advance(p) }}})
	if err != nil || !e[0].Changed {
		a.t.Fatalf("the row did not take the checkpoint: %v", err)
	}
	a.Arrived([]jobs.Changed{{Row: jobs.Row{Job: e[0].Job, LSeq: e[0].LSeq}}})
}

// A wrong checkpoint, reported to the peer, arrives with the row while a correct worker has the
// job. The correct worker is never blamed.
func TestAudit_wrongCheckpointFromThePeerBlamesNoLocalWorker(t *testing.T) {
	none := func(t *testing.T, a *verifiedQueue) {
		t.Helper()
		a.check()
		if got := a.quarantinedNames(); len(got) != 0 {
			t.Errorf("quarantined: %v, and none of them lied", got)
		}
	}
	t.Run("a sample of what it computes next", func(t *testing.T) {
		a := newVerifiedQueue(t, 1)
		jobstest.Enqueue(t, a.Queue, 1, 0)
		l := a.leaseTo("honest")
		a.reportAt("honest", l, jobs.ReportProgress, 300, true)
		a.fromPeer(l.ID, jobs.Progress{Done: 500, Value: jobstest.ValueAt(l.V1, 500, false)})
		a.reportAt("honest", l, jobs.ReportProgress, 600, true)
		if n := a.verifier.Status().Samples; n != 2 {
			t.Fatalf("%d samples, want 2", n)
		}
		a.reportAt("honest", l, jobs.ReportValue, 1000, true)
		none(t, a)
		a.want(l, false)
		if n := a.verifier.Status().Wrong; n != 0 {
			t.Errorf("%d wrong, want none", n)
		}
	})
	t.Run("its value", func(t *testing.T) {
		a := newVerifiedQueue(t, 1)
		jobstest.Enqueue(t, a.Queue, 1, 0)
		l := a.leaseTo("honest")
		a.fromPeer(l.ID, jobs.Progress{Done: 500, Value: jobstest.ValueAt(l.V1, 500, false)})
		a.reportAt("honest", l, jobs.ReportValue, 1000, true)
		none(t, a)
		a.want(l, false)
	})
	t.Run("a job that it handed back", func(t *testing.T) {
		a := newVerifiedQueue(t, 0)
		jobstest.Enqueue(t, a.Queue, 1, 0)
		l := a.leaseTo("honest")
		a.reportAt("honest", l, jobs.ReportProgress, 300, true)
		lie := jobs.Progress{Done: 500, Value: jobstest.ValueAt(l.V1, 500, false)}
		a.fromPeer(l.ID, lie)
		a.reportAt("honest", l, jobs.ReportHandBack, 400, true)
		next := a.leaseTo("next")
		if next.Start != lie {
			t.Fatalf("the next lease begins at %d, want the progress of the row", next.Start.Done)
		}
		a.report("next", next, jobs.ReportValue, jobs.Progress{Done: 1000, Value: jobstest.ComputeOn(lie.Value, 500, 1000)})
		a.reportAt("late", l, jobs.ReportValue, 1000, true) // there are two values
		none(t, a)
		a.want(l, true)
	})
	t.Run("a job that it went on with when its node had died", func(t *testing.T) {
		a := newVerifiedQueue(t, 1)
		jobstest.Enqueue(t, a.Queue, 1, 0)
		l, _ := a.grant(jobstest.Elsewhere("honest"), jobs.Capacity{Jobs: 1})
		a.fromPeer(l[0].ID, jobs.Progress{Done: 500, Value: jobstest.ValueAt(l[0].V1, 500, false)})
		if err := a.commit.Store.Close(); err != nil {
			t.Fatal(err)
		}
		a.open(1)
		a.table.Remove(l[0].ID) // open leased it to another worker
		say := func(done uint64, right bool) {
			t.Helper()
			if v := jobstest.Says(t, a.Queue, jobstest.Elsewhere("honest"), l[0], jobs.ReportProgress, done, jobstest.ValueAt(l[0].V1, done, right)); v != jobs.Kept {
				t.Fatalf("at %d the verdict is %v", done, v)
			}
		}
		say(600, true)
		say(700, true)
		none(t, a)
		say(800, false) // a wrong value of its own counts
		a.check()
		if got := a.quarantinedNames(); !slices.Equal(got, []string{"honest"}) {
			t.Errorf("quarantined: %v, want the worker that is wrong now", got)
		}
	})
}
