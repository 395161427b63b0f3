package hashjobs

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// TestStalled_jobs_of_the_only_worker: it gets them again each minute, which is counted,
// but not logged each time.
func TestStalled_jobs_of_the_only_worker(t *testing.T) {
	a := newQueueWithClock(t)
	var logs strings.Builder
	a.log = slog.New(slog.NewTextHandler(&logs, nil))
	jobstest.Enqueue(t, a.Queue, 1, 0)
	l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("only"))
	for range 3600 / 3 {
		if jobstest.Says(t, a.Queue, jobstest.Far("only"), l, jobs.ReportProgress, 1, jobs.Value{}) != jobs.Kept {
			t.Fatal("nobody else is there, and it may not go on")
		}
		a.step(3 * time.Second)
	}
	if n := a.meter.stalled.Load(); n < 50 || n > 60 {
		t.Errorf("%d counted in an hour, want one a minute or a little less", n)
	}
	if n := strings.Count(logs.String(), "without progress"); n != 6 { // the 1st, 2nd, 4th, 8th, 16th, 32nd
		t.Errorf("logged %d times in an hour, want 6", n)
	}
}

// TestLease_behind_jobs_that_stalled: a worker that has stalled very many jobs gets the
// next ones without a wait, and waits no longer than it asked if there are none.
func TestLease_behind_jobs_that_stalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newQueueWithClock(t)
		const n = 3000
		jobstest.Enqueue(t, a.Queue, n, 0)
		stalled, err := a.Lease(t.Context(), jobstest.Far("bad"), jobs.Capacity{Jobs: n, Iterations: 1 << 60})
		if err != nil || len(stalled) != n {
			t.Fatal(len(stalled), err)
		}
		a.at = a.at.Add(2 * time.Minute)
		a.mu.Lock()
		a.recordWorker(a.at, jobstest.Far("good"))
		a.endStalledLeases(a.at)
		a.mu.Unlock()
		ask := func() (int, time.Duration) {
			begin := time.Now()
			l, err := a.Lease(t.Context(), jobstest.Far("bad"), jobs.Capacity{Jobs: 1, Iterations: 1, Wait: time.Second})
			if err != nil {
				t.Fatal(err)
			}
			return len(l), time.Since(begin)
		}
		if got, took := ask(); got != 0 || took != time.Second {
			t.Errorf("where all jobs are left to others it got %d after %v, want none after its wait", got, took)
		}
		jobstest.Enqueue(t, a.Queue, 1, 0)
		if got, took := ask(); got != 1 || took != 0 {
			t.Errorf("it got %d after %v, want the one that is not left to others at once", got, took)
		}
	})
}
