package hashjobs

import (
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// fail has workers report that the job cannot be computed, until it fails.
func (r *queueWithJob) fail() {
	r.t.Helper()
	for range jobs.MaxFailures {
		r.report("w", r.leaseTo("w"), jobs.ReportFailure, 0, "no")
	}
	if j := r.job(); j.Rank != jobs.Failed {
		r.t.Fatalf("the job is %v, want failed", j.Rank)
	}
}

func (r *queueWithJob) retry(ids ...jobs.ID) jobs.Outcome {
	r.t.Helper()
	out, err := r.Retry(r.t.Context(), append(ids, r.id)[:1], jobs.AckDefault)
	if err != nil {
		r.t.Fatal(err)
	}
	return out[0]
}

// The same job is reopened: the job is leased, gets all attempts again, and is counted once.
//
// Guarantee: failing-jobs.
func TestRetry(t *testing.T) {
	r := newQueueWithJob(t)
	if o := r.retry(); jobs.CodeOf(o.Err) != jobs.CodeNotFailed {
		t.Errorf("a job that waits: %v, want %s", o.Err, jobs.CodeNotFailed)
	}
	for n := range uint32(3) {
		r.fail()
		for _, again := range []bool{false, true} { // the answer may have been lost
			if o := r.retry(); o.Err != nil || o.Job.Rank != jobs.Open || o.Job.Retries != n+1 {
				t.Fatalf("retry %d, again: %v: %v, %v with %d retries", n+1, again, o.Err, o.Job.Rank, o.Job.Retries)
			}
		}
	}
	if c := r.store.JobTable.Counts(); c.Open != 1 || c.Failed != 0 {
		t.Errorf("counts are %+v, want one open", c)
	}
	l := r.leaseTo("w")
	r.report("w", l, jobs.ReportValue, l.Iterations, "")
	if o := r.retry(); o.Err != nil || o.Job.Rank != jobs.Completed {
		t.Errorf("a repeat after the end: %v, %v; want the job as it is", o.Err, o.Job.Rank)
	}
	if got, err := r.store.ResultQueue.Newest(t.Context(), "", 9); err != nil || len(got) != 1 {
		t.Errorf("%d results, %v, want 1", len(got), err)
	}
}

func TestRetry_rejectsJobsThatHaveNotFailed(t *testing.T) {
	r := newQueueWithJob(t)
	done, cancelled, purged := jobstest.Enqueue(t, r.Queue, 1, 0)[0], jobstest.Enqueue(t, r.Queue, 1, 0)[0], r.id
	r.fail()
	for id, purge := range map[jobs.ID]bool{cancelled: false, purged: true} {
		if _, err := r.Cancel(t.Context(), []jobs.ID{id}, purge, jobs.AckDefault); err != nil {
			t.Fatal(err)
		}
	}
	l, _ := jobstest.LeaseTo(t, r.Queue, jobstest.Far("w"))
	jobstest.Says(t, r.Queue, jobstest.Far("w"), l, jobs.ReportValue, l.Iterations, jobs.Value{1})
	for id, want := range map[jobs.ID]string{done: "completed", cancelled: "cancelled", purged: "erased"} {
		if o := r.retry(id); jobs.CodeOf(o.Err) != jobs.CodeNotFailed || !strings.Contains(o.Err.Error(), want) {
			t.Errorf("%v, want %s: %s", o.Err, jobs.CodeNotFailed, want)
		}
	}
	if o := r.retry(jobs.ID{9}); jobs.CodeOf(o.Err) != jobs.CodeNotFound {
		t.Errorf("an unknown job: %v, want %s", o.Err, jobs.CodeNotFound)
	}
}

// A retry resumes from the last kept checkpoint, or from v1 if a quarantined worker may have
// reported that checkpoint.
func TestRetry_resumesFromATrustedCheckpoint(t *testing.T) {
	const iterations, keep = 10_000, 4
	kept := jobs.RungAt(iterations, keep, 1)
	for name, tc := range map[string]struct {
		before, after bool // the worker is quarantined before the retry, or after it
		want          uint64
	}{
		"all right":              {false, false, kept},
		"the worker is wrong":    {true, false, 1},
		"it proves wrong later":  {false, true, 1},
		"quarantined and lifted": {true, true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			a := newVerifiedQueue(t, 0)
			quarantine := func(do string) {
				if err := a.OrderQuarantine(t.Context(), do, "liar", "", ""); err != nil {
					t.Fatal(err)
				}
			}
			j := jobstest.Fresh(t, iterations, 0)
			j.Keep = keep
			if _, err := a.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
			l := a.leaseTo("liar")
			report := jobs.Report{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: iterations, Kind: jobs.ReportHandBack, Progress: jobs.Progress{Done: kept + 5, Value: jobs.Value{7}},
				Rungs: jobs.Rungs("").Add(jobs.Value{5}).Add(jobs.Value{6})}
			if _, err := a.Report(t.Context(), jobs.Worker{Name: "liar", Cores: 1}, []jobs.Report{report}); err != nil {
				t.Fatal(err)
			}
			for _, w := range []string{"x", "y", "z"} {
				a.report(w, a.leaseTo(w), jobs.ReportFailure, jobs.Progress{})
			}
			if tc.before {
				quarantine("add")
			}
			if tc.before && tc.after {
				quarantine("lift")
			}
			if out, err := a.Retry(t.Context(), []jobs.ID{j.ID}, jobs.AckDefault); err != nil || out[0].Err != nil {
				t.Fatal(out, err)
			}
			if tc.after && !tc.before {
				quarantine("add")
			}
			if l := a.leaseTo("w"); l.Start.Done != tc.want {
				t.Errorf("it begins at %d, want %d", l.Start.Done, tc.want)
			}
		})
	}
}
