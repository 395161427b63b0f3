package hashjobs

import (
	"context"
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

// queueWithClock is a queue on disk, on the test's clock.
type queueWithClock struct {
	*Queue
	t   *testing.T
	dir string
	at  time.Time
}

func newQueueWithClock(t *testing.T) *queueWithClock {
	a := &queueWithClock{t: t, dir: t.TempDir(), at: time.Now()}
	a.start()
	return a
}

// start opens the database, as at a node's start: earlier leases are void.
func (a *queueWithClock) start() {
	a.t.Helper()
	a.Queue = openQueue(a.t, a.dir, func(_ *store.Options, cfg *Config) { cfg.Now = func() time.Time { return a.at } })
	a.step(0)
	if err := a.loader.fillWindow(a.t.Context()); err != nil { // fills the window for the first time
		a.t.Fatal(err)
	}
}

// step lets time pass as Run does, in its steps.
func (a *queueWithClock) step(d time.Duration) {
	a.t.Helper()
	for end := a.at.Add(d); ; a.at = a.at.Add(stepInterval) {
		if err := a.Queue.step(a.t.Context(), a.at); err != nil {
			a.t.Fatal(err)
		}
		if !a.at.Before(end) {
			return
		}
	}
}

func TestRemote_leaseExpiresWithoutRenewal(t *testing.T) {
	a := newQueueWithClock(t)
	id := jobstest.Enqueue(t, a.Queue, 1, 0)[0]
	l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("1"))
	if l.ID != id || l.TTL != leaseTTL {
		t.Fatalf("lease %+v, want one of %s for %v", l, id, leaseTTL)
	}
	for range 5 { // run time does not matter
		a.step(leaseTTL - time.Second)
		if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportProgress, 50, jobs.Value{5}); v != jobs.Kept {
			t.Fatalf("verdict %d on a lease that was renewed in time", v)
		}
	}
	a.step(leaseTTL - stepInterval)
	if _, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("2")); ok {
		t.Fatal("the job was leased again within the TTL")
	}
	a.step(3 * stepInterval)
	next, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("2"))
	if !ok || next.ID != id || next.Start != (jobs.Progress{Done: 50, Value: jobs.Value{5}}) {
		t.Fatalf("the next lease is %+v, %t, want one from 50 iterations", next, ok)
	}
	if j, _, err := a.store.JobTable.Job(t.Context(), id); err != nil || j.Lost != 1 {
		t.Errorf("the job has lost %d workers, %v, want 1", j.Lost, err)
	}
	// The first worker returns without the lease, but with a correct value.
	if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportProgress, 90, jobs.Value{9}); v != jobs.Lost {
		t.Errorf("verdict %d on progress of a job that another has, want lost", v)
	}
	if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportFailure, 0, jobs.Value{}); v != jobs.Lost {
		t.Errorf("verdict %d on a failure of a job that another has, want lost", v)
	}
	right := jobstest.Value(id, l.Iterations)
	if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportValue, l.Iterations, right); v != jobs.Kept {
		t.Errorf("verdict %d on a right value that comes late, want kept", v)
	}
	if v := jobstest.Says(t, a.Queue, jobstest.Far("2"), next, jobs.ReportProgress, 60, jobs.Value{6}); v != jobs.Lost {
		t.Errorf("verdict %d on progress of a job that is completed, want lost", v)
	}
	if v := jobstest.Says(t, a.Queue, jobstest.Far("2"), next, jobs.ReportValue, l.Iterations, right); v != jobs.Kept {
		t.Errorf("verdict %d on the value again, want kept", v)
	}
	if got, err := a.Pull(t.Context(), 10); err != nil || len(got) != 1 || got[0].Value != right {
		t.Errorf("results %v, %v, want the value once", got, err)
	}
	if a.verifier.Alarms() != 0 {
		t.Error("there is an alarm")
	}
}

// Each step is so late
// that the process might have been suspended.
func TestRemote_leaseExpiresDespiteSlowSteps(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 2, 0)
	silent, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("1"))
	l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("2"))
	for range 8 {
		a.at = a.at.Add(suspensionThreshold + time.Second)
		if err := a.Queue.step(t.Context(), a.at); err != nil {
			t.Fatal(err)
		}
		if v := jobstest.Says(t, a.Queue, jobstest.Far("2"), l, jobs.ReportProgress, 50, jobs.Value{5}); v != jobs.Kept {
			t.Fatalf("verdict %d on a lease that was renewed in time", v)
		}
	}
	if next, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("2")); !ok || next.ID != silent.ID {
		t.Errorf("24 s after its worker fell silent a job is not to be had: %+v, %t", next, ok)
	}
}

func TestRemote_builtInWorkerHasNoDeadline(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 1, 0)
	if l, _ := jobstest.LeaseTo(t, a.Queue, jobs.Worker{Name: "a"}); l.TTL != 0 {
		t.Errorf("TTL %v, want none", l.TTL)
	}
	a.step(time.Minute)
	if a.table.Leased() != 1 {
		t.Error("its lease has ended")
	}
}

func TestRemote_expiredLeaseOfAFreeJobIsAdopted(t *testing.T) {
	a := newQueueWithClock(t)
	id := jobstest.Enqueue(t, a.Queue, 1, 0)[0]
	l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("1"))
	a.step(2 * leaseTTL)
	if a.table.Leased() != 0 {
		t.Fatal("the lease is valid after its deadline")
	}
	if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportProgress, 70, jobs.Value{7}); v != jobs.Kept {
		t.Errorf("verdict %d on progress of a job that is free, want kept", v)
	}
	if _, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("2")); ok {
		t.Error("the job was given to another")
	}
	if v, err := a.Job(t.Context(), id, 0); err != nil || v.Done != 70 || v.Worker != "far/1" {
		t.Errorf("the job is %+v, %v, want 70 iterations at far/1", v, err)
	}
	a.step(2 * leaseTTL) // it expires like any other lease
	if a.table.Leased() != 0 {
		t.Error("the lease is valid after its deadline")
	}
	// Leases in the node's own process do not expire.
	if v := jobstest.Says(t, a.Queue, jobs.Worker{Name: "a"}, l, jobs.ReportProgress, 80, jobs.Value{8}); v != jobs.Lost {
		t.Errorf("verdict %d on progress of the node's own worker, want lost", v)
	}
	// A late release still saves progress.
	if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportHandBack, 90, jobs.Value{9}); v != jobs.Kept {
		t.Errorf("verdict %d on a late hand-back, want kept", v)
	}
	if next, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("2")); !ok || next.Start.Done != 90 {
		t.Errorf("the next lease is %+v, %t, want one from 90 iterations", next, ok)
	}
	a.Cancel(t.Context(), []jobs.ID{id}, false, jobs.AckDefault) //nolint:errcheck // the verdict shows it
	if v := jobstest.Says(t, a.Queue, jobstest.Far("2"), l, jobs.ReportProgress, 95, jobs.Value{9}); v != jobs.Withdrawn {
		t.Errorf("verdict %d on a cancelled job, want withdrawn", v)
	}
}

func TestRemote_leasesSurviveARestart(t *testing.T) {
	a := newQueueWithClock(t)
	var leases []jobs.Lease
	ids := jobstest.Enqueue(t, a.Queue, 20, 0)
	for range ids {
		l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("1"))
		leases = append(leases, l)
	}
	if err := a.commit.Store.Close(); err != nil {
		t.Fatal(err)
	}
	a.start()
	*a.table, a.loader.window = *hashlease.New(a.store.JobTable.Boot()), newWindow(2, 2) // so most of them wait on the disk
	for _, l := range leases {
		if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportProgress, 70, jobs.Value{7}); v != jobs.Kept {
			t.Errorf("verdict %d after a restart, want kept", v)
		}
	}
	if got := take(t, a.Queue, 100); len(got) != 0 {
		t.Errorf("%d jobs were given to another as well", len(got))
	}
	if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), leases[3], jobs.ReportValue, 1000, jobstest.Value(ids[3], 1000)); v != jobs.Kept {
		t.Errorf("verdict %d on a value, want kept", v)
	}
	other := leases[4]
	other.V1, other.Fence.N = jobs.Value{1}, 999
	if v := jobstest.Says(t, a.Queue, jobstest.Far("2"), other, jobs.ReportProgress, 70, jobs.Value{7}); v != jobs.Lost {
		t.Errorf("verdict %d on other work of one ID, want lost", v)
	}
}

// A suspended node could not receive renewals, so no lease expires.
func TestRemote_noLeaseExpiresDuringASuspension(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 1, 0)
	l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("1"))
	a.step(time.Second)
	a.at = a.at.Add(time.Minute) // no step meanwhile
	a.step(time.Second)
	if v := jobstest.Says(t, a.Queue, jobstest.Far("1"), l, jobs.ReportProgress, 5, jobs.Value{5}); v != jobs.Kept {
		t.Errorf("verdict %d, want kept", v)
	}
	if j, _, err := a.store.JobTable.Job(t.Context(), l.ID); err != nil || j.Lost != 0 {
		t.Errorf("the job has lost %d workers, %v", j.Lost, err)
	}
}

func TestRemote_workersAreBounded(t *testing.T) {
	tier.Slow(t)
	a := newQueueWithClock(t)
	for i := range maxWorkers {
		if _, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far(fmt.Sprint(i))); ok {
			t.Fatal("a lease of nothing")
		}
	}
	if _, err := a.Lease(t.Context(), jobstest.Far("one too many"), jobs.Capacity{Jobs: 1}); jobs.CodeOf(err) != jobs.CodeBusy {
		t.Errorf("Lease = %v, want busy", err)
	}
	if _, err := a.Report(t.Context(), jobstest.Far("one too many"), nil); jobs.CodeOf(err) != jobs.CodeBusy {
		t.Errorf("Report = %v, want busy", err)
	}
	if _, err := a.Lease(t.Context(), jobstest.Far("7"), jobs.Capacity{Jobs: 1}); err != nil {
		t.Errorf("Lease of a known worker = %v", err)
	}
	a.step(workerTimeout + time.Second)
	if _, err := a.Lease(t.Context(), jobstest.Far("one too many"), jobs.Capacity{Jobs: 1}); err != nil {
		t.Errorf("Lease when the others have gone = %v", err)
	}
}

// Leases of a worker that disconnected meanwhile go to the next at once.
func TestRemote_disconnectedWorkerGetsNoLease(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 1, 0)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got, err := a.Lease(ctx, jobstest.Far("1"), jobs.Capacity{Jobs: 1, Iterations: 1}); err != nil || len(got) != 0 {
		t.Errorf("Lease = %v, %v, want none", got, err)
	}
	if _, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("2")); !ok {
		t.Error("the job is kept from the next worker")
	}
}
