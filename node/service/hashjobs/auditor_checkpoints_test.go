package hashjobs

import (
	"crypto/rand"
	"crypto/sha512"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// leaseWithCheckpoints enqueues a job that keeps checkpoints and leases it to a remote
// worker.
func (a *verifiedQueue) leaseWithCheckpoints(worker string, keep int) jobs.Lease {
	a.t.Helper()
	id, err := jobs.NewID(time.Now(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	j, err := jobs.New(id, sha512.Sum512(id[:]), 20_001, 0)
	if err == nil {
		j, err = j.Keeping(keep)
	}
	if err != nil || int(j.Keep) != keep {
		a.t.Fatal(j.Keep, err)
	}
	if _, err := a.Enqueue(a.t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
		a.t.Fatal(err)
	}
	l, _ := a.grant(jobstest.Elsewhere(worker), jobs.Capacity{Jobs: 1})
	if len(l) != 1 || l[0].ID != id {
		a.t.Fatalf("leases %v, want of job %s", l, id)
	}
	return l[0]
}

// keptCheckpoints returns the kept checkpoints of a job, with a wrong one at index wrong.
func keptCheckpoints(l jobs.Lease, wrong int) (r jobs.Rungs) {
	for i := range int(l.Keep) {
		r = r.Add(jobstest.ValueAt(l.V1, jobs.RungAt(l.Iterations, int(l.Keep), i), i != wrong))
	}
	return r
}

// complete reports the right value with kept checkpoints.
func (a *verifiedQueue) complete(worker string, l jobs.Lease, r jobs.Rungs) {
	a.t.Helper()
	v, err := a.Report(a.t.Context(), jobstest.Elsewhere(worker), []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue,
		Progress: jobs.Progress{Done: l.Iterations, Value: jobstest.ValueAt(l.V1, l.Iterations, true)}, Rungs: r}})
	if err != nil || v[0] != jobs.Kept {
		a.t.Fatal(v, err)
	}
}

// wantCheckpoints checks the kept checkpoints of a job.
func (a *verifiedQueue) wantCheckpoints(l jobs.Lease) {
	a.t.Helper()
	j, _, err := a.store.JobTable.Job(a.t.Context(), l.ID)
	if err != nil || j.Rungs != keptCheckpoints(l, -1) || j.Result != jobstest.ValueAt(l.V1, l.Iterations, true) {
		a.t.Errorf("job %s: its kept checkpoints are right: %v, its value: %v, %v", l.ID, j.Rungs == keptCheckpoints(l, -1), j.Result == jobstest.ValueAt(l.V1, l.Iterations, true), err)
	}
}

// A wrong checkpoint is found and corrected although the final value is right, and the worker is
// quarantined.
func TestAudit_correctsAWrongKeptCheckpoint(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	a := newVerifiedQueue(t, 1e-9) // the first reports of a worker are all checked
	good := a.leaseWithCheckpoints("good", 4)
	a.complete("good", good, keptCheckpoints(good, -1))
	a.check()
	if a.verifier.Alarms() != 0 || len(a.quarantinedNames()) != 0 {
		t.Fatalf("%d alarms, quarantined %v", a.verifier.Alarms(), a.quarantinedNames())
	}
	head := a.store.JobTable.Head()
	bad := a.leaseWithCheckpoints("bad", 4)
	a.complete("bad", bad, keptCheckpoints(bad, 2))
	a.check()
	a.wantCheckpoints(good)
	a.wantCheckpoints(bad)
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"bad"}) || a.verifier.Alarms() == 0 || a.store.JobTable.Head() == head {
		t.Errorf("quarantined %v, %d alarms", got, a.verifier.Alarms())
	}
	if q := a.verifier.Status().Quarantined[0]; q.Done != jobs.RungAt(bad.Iterations, 4, 2) {
		t.Errorf("shown as %+v, want the place of the wrong checkpoint", q)
	}

	// The unchecked checkpoints of a quarantined worker are recomputed.
	for range 10 { // its first reports are always checked
		l := a.leaseWithCheckpoints("worse", 3)
		a.complete("worse", l, keptCheckpoints(l, -1))
	}
	wrong := a.leaseWithCheckpoints("worse", 3)
	a.complete("worse", wrong, keptCheckpoints(wrong, 0))
	a.check()
	if got := a.quarantinedNames(); !slices.Equal(got, []string{"bad"}) {
		t.Fatalf("quarantined %v: the report was drawn", got)
	}
	if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, "worse", "ops", "broken"); err != nil {
		t.Fatal(err)
	}
	a.check()
	a.wantCheckpoints(wrong)
}

// The peer's row has another checkpoint at the same iteration. Both rows get the right checkpoints,
// whichever the merge kept, even if the value was verified before, and no older row restores a
// wrong checkpoint.
func TestAudit_resolvesConflictingKeptCheckpoints(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, wrongHere := range []bool{false, true} {
		for _, verified := range []bool{false, true} {
			a := newVerifiedQueue(t, 0)
			l := a.leaseWithCheckpoints("w", 5)
			here, there := -1, 3
			if wrongHere {
				here, there = there, here
			}
			a.complete("w", l, keptCheckpoints(l, here))
			a.restart() // no worker is known to have reported anything
			if verified {
				if _, err := a.store.JobTable.Record(t.Context(), []store.Fact{{ID: l.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Settle(j.Result, at()) }}}); err != nil {
					t.Fatal(err)
				}
			}
			row, _, err := a.store.JobTable.Row(t.Context(), l.ID)
			if err != nil {
				t.Fatal(err)
			}
			row.Job.Rungs, row.LSeq = keptCheckpoints(l, there), 1
			if err := a.store.Replica.SetPeer(t.Context(), "b", "", ""); err != nil {
				t.Fatal(err)
			}
			boot := jobs.ID{7}
			for at := jobs.LSeq(1); at < 3; at++ {
				c := jobs.Chunk{Peer: "b", Boot: boot, Rows: []jobs.Row{row}, Next: jobs.Cursor{Boot: boot, At: at, SeenHead: at}}
				if c.Reset = at == 1; !c.Reset {
					c.From = jobs.Cursor{Boot: boot, At: 1, SeenHead: 1}
				}
				if _, err := a.store.Replica.Receive(t.Context(), c); err != nil {
					t.Fatal(err)
				}
				a.check()
				a.wantCheckpoints(l)
			}
			if len(a.quarantinedNames()) != 0 {
				t.Errorf("quarantined: %v", a.quarantinedNames())
			}
			want := int64(1) // the older row does not count
			if !wrongHere && keptCheckpoints(l, -1) < keptCheckpoints(l, 3) {
				want = 2 // nothing was corrected, so that only their values differ
			}
			if n := a.store.Replica.Disagreements(); n != want {
				t.Errorf("%d disagreements, want %d", n, want)
			}
		}
	}
}
