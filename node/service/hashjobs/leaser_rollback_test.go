package hashjobs

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// Progress reported during a rollback does not become the checkpoint, whichever is committed first.
func TestRollback_discardsConcurrentProgress(t *testing.T) {
	for _, kind := range []jobs.ReportKind{jobs.ReportHandBack, jobs.ReportValue} {
		for _, first := range []bool{false, true} {
			a := newVerifiedQueue(t, 0)
			jobstest.Enqueue(t, a.Queue, 1, 0)
			l := a.leaseTo("bad")
			a.report("bad", l, jobs.ReportProgress, jobs.Progress{Done: 400, Value: jobs.Value{4}})
			w := jobs.Worker{Name: "bad", Cores: 1}
			batch := []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: kind, Progress: jobs.Progress{Done: 600, Value: jobs.Value{6}}}}
			r := a.applyReports(w, batch)
			if len(r.facts) != 1 {
				t.Fatalf("%d facts, want 1", len(r.facts))
			}
			if !first {
				a.Rollback(t.Context(), l.ID)
			}
			effects, err := a.store.JobTable.Record(t.Context(), r.facts)
			if err != nil {
				t.Fatal(err)
			}
			a.resolveReports(r, effects)
			if first {
				a.Rollback(t.Context(), l.ID)
			}
			j, _, err := a.store.JobTable.Job(t.Context(), l.ID)
			if err != nil {
				t.Fatal(err)
			}
			if first && kind == jobs.ReportValue { // then it is a value, which the verifier checks
				if j.Rank != jobs.Completed {
					t.Errorf("a value that came first: %v", j.Rank)
				}
				continue
			}
			if j.Rank != jobs.Open || j.Checkpoint.Done != 0 || j.Restarts != 1 {
				t.Errorf("kind %v, report first %v: the row is %v at %d with %d restarts, want open at v1 with 1", kind, first, j.Rank, j.Checkpoint.Done, j.Restarts)
			}
			if !first && kind == jobs.ReportValue && r.verdicts[0] != jobs.Lost {
				t.Errorf("the value is %v, want lost", r.verdicts[0])
			}
			if next := a.leaseTo("good"); next.Start.Done != 1 {
				t.Errorf("kind %v, report first %v: the next lease begins at %d, want at v1", kind, first, next.Start.Done)
			}
		}
	}
}

// Kept checkpoints that arrive with uncommitted progress stay in the table until the next commit.
func TestCheckpoints_areBufferedUntilTheNextCommit(t *testing.T) {
	a := newVerifiedQueue(t, 0)
	a.checkpoint = time.Hour
	id := jobs.ID{7}
	j, err := jobs.New(id, jobstest.Value(id, 1), 6001, 0)
	if err == nil {
		j, err = j.Keeping(5)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	l := a.leaseTo("w")
	say := func(kind jobs.ReportKind, done uint64, from, to int) {
		t.Helper()
		v, err := a.Report(t.Context(), jobs.Worker{Name: "w", Cores: 1}, []jobs.Report{{
			LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: kind,
			Progress: jobs.Progress{Done: done, Value: jobstest.Value(id, done)}, RungsFrom: from, Rungs: jobstest.Checkpoints(id, 6001, 5, from, to)}})
		if err != nil || v[0] != jobs.Kept {
			t.Fatalf("report at %d: %v, %v", done, v, err)
		}
	}
	say(jobs.ReportProgress, 1500, 0, 1)
	say(jobs.ReportProgress, 3100, 1, 3)
	if j, _, err := a.store.JobTable.Job(t.Context(), id); err != nil || j.Checkpoint.Done != 0 || j.Rungs != "" {
		t.Fatalf("the row has %d iterations, %v: this test needs progress that is not durable yet", j.Checkpoint.Done, err)
	}
	say(jobs.ReportValue, 6001, 3, 5)
	if j, _, err := a.store.JobTable.Job(t.Context(), id); err != nil || j.Rungs != jobstest.Checkpoints(id, 6001, 5, 0, 5) {
		t.Errorf("the job keeps %d checkpoints, %v, want all 5", j.Rungs.Len(), err)
	}
}
