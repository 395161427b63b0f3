package hashjobs

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// A worker that repeats a refused value makes no progress, and keeps its lease nevertheless.
func TestReport_refusedValueKeepsTheLease(t *testing.T) {
	r := newQueueWithJob(t)
	l := r.leaseTo("w")
	value := []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue, Progress: jobs.Progress{Done: l.Iterations, Value: jobs.Value{1}}}}
	r.refuse()
	for range 180 {
		if _, err := r.Report(t.Context(), jobs.Worker{Name: "w", Cores: 1}, value); err == nil {
			t.Fatal("the value was committed")
		}
		r.wait(time.Second)
	}
	if lost, stalled := r.meter.lost.Load(), r.meter.stalled.Load(); lost+stalled > 0 {
		t.Errorf("%d leases expired and %d stalled, want none", lost, stalled)
	}
}

func TestStep_stalledWriterGivesAFullPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stall atomic.Int64
		q := smallQueueOn(t, func() { time.Sleep(time.Duration(stall.Swap(0))) })
		take(t, q, 1)
		jobstest.Enqueue(t, q, 1, 0)
		l, _ := jobstest.LeaseTo(t, q, jobstest.Far("w"))
		holdsAfter := func(d time.Duration) bool {
			for range d / stepInterval {
				time.Sleep(stepInterval)
				if err := q.step(t.Context(), time.Now()); err != nil {
					t.Fatal(err)
				}
			}
			q.mu.Lock()
			defer q.mu.Unlock()
			return q.meter.lost.Load() == 0 && q.table.Holds(l.LeaseRef)
		}
		stall.Store(int64(15 * time.Second))
		go jobstest.Enqueue(t, q, 1, 0)
		if !holdsAfter(15*time.Second + ttl - time.Second) {
			t.Error("the lease expired within a period after the stall")
		}
		if holdsAfter(2 * time.Second) {
			t.Error("the lease did not expire")
		}
	})
}
