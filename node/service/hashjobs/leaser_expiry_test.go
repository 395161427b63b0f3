package hashjobs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// ttl is how long a remote worker's lease lasts.
const ttl = 7 * time.Second

// queueWithJob is a queue with one job, on the test's clock.
type queueWithJob struct {
	refusingQueue
	t   *testing.T
	now time.Time
	id  jobs.ID
}

func newQueueWithJob(t *testing.T) *queueWithJob {
	r := &queueWithJob{t: t, now: time.Now()}
	r.refusingQueue = newRefusingQueue(t, func() time.Time { return r.now })
	take(t, r.Queue, 1)
	r.id = jobstest.Enqueue(t, r.Queue, 1, 0)[0]
	return r
}

// leaseTo leases the job to a remote worker.
func (r *queueWithJob) leaseTo(worker string) jobs.Lease {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recordWorker(r.now, jobs.Worker{Name: worker, Cores: 1})
	l := r.table.Grant(r.now, worker, jobs.Capacity{Jobs: 1}, ttl)
	if len(l) != 1 || l[0].ID != r.id {
		r.t.Fatalf("worker %s got %v, want the job", worker, l)
	}
	return l[0]
}

func (r *queueWithJob) report(worker string, l jobs.Lease, kind jobs.ReportKind, done uint64, why string) jobs.Verdict {
	r.t.Helper()
	v, err := r.Report(r.t.Context(), jobs.Worker{Name: worker, Cores: 1}, []jobs.Report{{
		LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: kind, Err: why,
		Progress: jobs.Progress{Done: done, Value: jobs.Value{byte(done)}},
	}})
	if err != nil {
		r.t.Fatal(err)
	}
	return v[0]
}

// wait lets time pass as Run does, with a step each second.
func (r *queueWithJob) wait(d time.Duration) {
	r.t.Helper()
	for end := r.now.Add(d); r.now.Before(end); {
		r.now = r.now.Add(time.Second)
		if err := r.step(r.t.Context(), r.now); err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r *queueWithJob) job() jobs.Job {
	r.t.Helper()
	j, _, err := r.store.JobTable.Job(r.t.Context(), r.id)
	if err != nil {
		r.t.Fatal(err)
	}
	return j
}

// After a worker's last heartbeat, the job resumes from the reported progress within ten seconds.
//
// Guarantee: lost-workers.
func TestLost_jobIsLeasableWithinTenSeconds(t *testing.T) {
	r := newQueueWithJob(t)
	l := r.leaseTo("w")
	r.wait(3 * time.Second)
	r.report("w", l, jobs.ReportProgress, 400, "")
	for s := range 10 {
		r.wait(time.Second)
		if r.table.Waits(r.id) {
			t.Logf("after %d s", s+1)
			break
		}
	}
	next := r.leaseTo("x")
	if next.Start.Done != 400 {
		t.Errorf("the next worker begins at %d, want 400", next.Start.Done)
	}
	if j := r.job(); j.Checkpoint.Done != 400 || j.Lost != 1 || j.Attempts != 1 {
		t.Errorf("the row is at %d with %d lost and %d attempts, want 400, 1 and 1", j.Checkpoint.Done, j.Lost, j.Attempts)
	}
	if n := r.meter.lost.Load(); n != 1 {
		t.Errorf("%d leases lost are counted, want 1", n)
	}
}

// Guarantee: failing-jobs.
func TestLost_fiveLossesWithoutProgressFailTheJob(t *testing.T) {
	r := newQueueWithJob(t)
	for n := range jobs.MaxLost - 1 {
		r.leaseTo(fmt.Sprint("w", n))
		r.wait(9 * time.Second)
		if j := r.job(); j.Ended() || int(j.Lost) != n+1 {
			t.Fatalf("after %d losses the job is %v with %d lost", n+1, j.Rank, j.Lost)
		}
	}
	// None of these is a loss.
	for range 3 {
		r.report("w", r.leaseTo("w"), jobs.ReportHandBack, 0, "")
	}
	if j := r.job(); int(j.Lost) != jobs.MaxLost-1 {
		t.Fatalf("after hand-backs %d are lost, want %d", j.Lost, jobs.MaxLost-1)
	}
	// Progress resets the count, even before being committed.
	l := r.leaseTo("w")
	r.report("w", l, jobs.ReportProgress, 300, "")
	r.wait(9 * time.Second)
	if j := r.job(); j.Ended() || j.Lost != 1 {
		t.Fatalf("after a loss with progress the job is %v with %d lost, want open with 1", j.Rank, j.Lost)
	}
	for n := range jobs.MaxLost - 1 {
		r.leaseTo(fmt.Sprint("w", n))
		r.wait(9 * time.Second)
	}
	j := r.job()
	if j.Rank != jobs.Failed || !strings.Contains(j.Err, "5 workers lost") || r.table.Has(r.id) {
		t.Errorf("after 5 losses the job is %v, %q, in the table: %v; want failed", j.Rank, j.Err, r.table.Has(r.id))
	}
}

// A worker that crashes after each start fails no job that
// others could compute, and gets fewer jobs each time. A job that crashes the only worker
// fails.
//
// Guarantee: failing-jobs.
func TestLost_crashingWorkerFailsNoJobOthersCanRun(t *testing.T) {
	r := newQueueWithJob(t)
	jobstest.Enqueue(t, r.Queue, 39, 0)
	var held []int
	for n := range 12 {
		l, _ := r.grant(jobs.Worker{Name: "crashes", Instance: fmt.Sprint(n), Cores: 1}, jobs.Capacity{Jobs: 40, Iterations: 1 << 60})
		held = append(held, len(l))
		r.wait(9 * time.Second)
	}
	if c := r.store.JobTable.Counts(); c.Open != 40 || c.Failed != 0 {
		t.Errorf("after 12 crashes %d jobs are open and %d have failed, want 40, 0", c.Open, c.Failed)
	}
	if want := []int{40, 40, 20, 10, 5, 2, 1, 1, 1, 1, 1, 1}; !slices.Equal(held, want) {
		t.Errorf("it had %d jobs, want %d", held, want)
	}
	if l, _ := r.grant(jobstest.Far("good"), jobs.Capacity{Jobs: 40, Iterations: 1 << 60}); len(l) != 40 {
		t.Errorf("another worker gets %d jobs, want 40", len(l))
	}

	r = newQueueWithJob(t)
	for n := 0; !r.job().Ended(); n++ {
		if n > 50 {
			t.Fatalf("a job has ended %d workers and is open, with %d lost", n, r.job().Lost)
		}
		r.leaseTo("only")
		r.wait(9 * time.Second)
	}
}

// A loss that could not be written is retried at a later step.
func TestLost_isSavedAfterADiskError(t *testing.T) {
	r := newQueueWithJob(t)
	r.leaseTo("w")
	r.now = r.now.Add(9 * time.Second)
	r.refuse()
	if err := r.step(t.Context(), r.now); err == nil {
		t.Fatal("step() with a disk that refuses = nil")
	}
	if !r.table.Waits(r.id) {
		t.Error("the job does not wait, though its lease has expired")
	}
	r.accept()
	r.wait(time.Second)
	if j := r.job(); j.Lost != 1 {
		t.Errorf("%d lost, want 1", j.Lost)
	}
}

// The only other worker is busy for days.
func TestFailure_isRetriedOnTheSameWorkerIfOthersAreBusy(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 2, 0)
	busy, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("busy"))
	l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("w"))
	if v := jobstest.Says(t, a.Queue, jobstest.Far("w"), l, jobs.ReportFailure, 0, jobs.Value{}); v != jobs.Kept {
		t.Fatalf("verdict %d on a failure", v)
	}
	for at := time.Duration(0); at < time.Minute; at += 5 * time.Second {
		if next, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("w")); ok {
			t.Fatalf("after %v, with another worker there: %+v", at, next)
		}
		a.step(5 * time.Second)
		if v := jobstest.Says(t, a.Queue, jobstest.Far("busy"), busy, jobs.ReportProgress, 50, jobs.Value{5}); v != jobs.Kept {
			t.Fatalf("verdict %d on progress", v)
		}
	}
	if next, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("w")); !ok || next.ID != l.ID {
		t.Errorf("after a minute in which nobody took it the job is not to be had: %+v, %t", next, ok)
	}
}

// The job fails with the reported reason after failing on the maximum number of workers.
func TestFailure_isRetriedOnOtherWorkers(t *testing.T) {
	r := newQueueWithJob(t)
	l := r.leaseTo("w")
	r.mu.Lock()
	r.recordWorker(r.now, jobs.Worker{Name: "x"})
	r.mu.Unlock()
	if v := r.report("w", l, jobs.ReportFailure, 0, "no"); v != jobs.Kept {
		t.Errorf("verdict %v, want kept", v)
	}
	if v := r.report("w", l, jobs.ReportFailure, 0, "no"); v != jobs.Lost {
		t.Errorf("verdict on the same again %v, want lost", v)
	}
	if got := r.table.Grant(r.now, "w", jobs.Capacity{Jobs: 9}, ttl); len(got) != 0 {
		t.Errorf("the worker that failed got the job again, and another is there")
	}
	if n := r.table.Waiting(); n != 1 {
		t.Fatalf("%d jobs wait, want 1", n)
	}
	r.report("x", r.leaseTo("x"), jobs.ReportFailure, 0, "nor I")
	if j := r.job(); j.Ended() {
		t.Fatalf("the job is %v after 2 failures", j.Rank)
	}
	l = r.leaseTo("w") // every worker has tried
	r.refuse()
	if _, err := r.Report(t.Context(), jobs.Worker{Name: "w"}, []jobs.Report{{LeaseRef: l.LeaseRef, Kind: jobs.ReportFailure, Err: "lost"}}); err == nil {
		t.Error("Report() to a disk that refuses = nil")
	}
	r.accept()
	r.report("w", l, jobs.ReportFailure, 0, "still no")
	if j := r.job(); j.Rank != jobs.Failed || j.Err != "still no" || j.Attempts != 3 || r.table.Has(r.id) {
		t.Errorf("the job is %v, %q after %d attempts, want failed for the last reason after 3", j.Rank, j.Err, j.Attempts)
	}
}

// A remote worker that renews a job's lease without progress loses it after little more
// than a minute, which does not count as a lost worker.
//
// Guarantee: lost-workers.
func TestStalled_jobGoesToAnotherWorker(t *testing.T) {
	r := newQueueWithJob(t)
	l := r.leaseTo("bad")
	r.mu.Lock()
	r.recordWorker(r.now, jobs.Worker{Name: "good", Cores: 1})
	r.mu.Unlock()
	begin := r.now
	for r.report("bad", l, jobs.ReportProgress, 1, "") == jobs.Kept {
		if r.wait(3 * time.Second); r.now.Sub(begin) > 2*time.Minute {
			t.Fatal("after two minutes it still has the job")
		}
		r.mu.Lock()
		r.recordWorker(r.now, jobs.Worker{Name: "good", Cores: 1})
		r.mu.Unlock()
	}
	if took := r.now.Sub(begin); took < time.Minute || took > 70*time.Second {
		t.Errorf("it lost the job after %v", took)
	}
	l = r.leaseTo("good")
	if j := r.job(); j.Lost != 0 {
		t.Errorf("the job has lost %d workers, want none", j.Lost)
	}
	if v := r.report("good", l, jobs.ReportProgress, 3, ""); v != jobs.Kept {
		t.Errorf("the other worker gets the verdict %v", v)
	}
}

// A remote worker may normally resume an expired lease while the job is free, but not after
// stalling on the job.
func TestStalled_jobIsNotAdoptedAgain(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 1, 0)
	l, _ := jobstest.LeaseTo(t, a.Queue, jobstest.Far("bad"))
	begin := a.at
	for a.at.Sub(begin) < 2*time.Minute {
		a.mu.Lock()
		a.recordWorker(a.at, jobstest.Far("busy"))
		a.mu.Unlock()
		if jobstest.Says(t, a.Queue, jobstest.Far("bad"), l, jobs.ReportProgress, 1, jobs.Value{}) != jobs.Kept {
			break
		}
		a.step(3 * time.Second)
	}
	if took := a.at.Sub(begin); took < time.Minute || took > 70*time.Second {
		t.Errorf("it lost the job after %v", took)
	}
	if _, ok := jobstest.LeaseTo(t, a.Queue, jobstest.Far("busy")); !ok {
		t.Error("the job is not there for the other worker")
	}
}

// A job that lost four workers at a dead node fails after a fifth loss here.
func TestLost_countSurvivesTakeover(t *testing.T) {
	r := newQueueWithJob(t)
	if err := r.store.Replica.SetPeer(t.Context(), "b", "", ""); err != nil {
		t.Fatal(err)
	}
	j := jobstest.Fresh(t, 1000, 0)
	j.Home, j.Lost = "b", jobs.MaxLost-1
	boot := jobs.ID{7}
	if _, err := r.store.Replica.Receive(t.Context(), jobs.Chunk{Peer: "b", Boot: boot, Reset: true, Rows: []jobs.Row{{Job: j, LSeq: 1}}, Next: jobs.Cursor{Boot: boot, At: 1, SeenHead: 1}}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Cancel(t.Context(), []jobs.ID{r.id}, false, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	if taken, err := r.store.JobTable.TakeOverJobs(t.Context(), []jobs.ID{j.ID}, "b"); err != nil || len(taken) != 1 {
		t.Fatalf("taken over: %v, %v, want the job", taken, err)
	}
	r.id = j.ID
	r.leaseTo("w")
	r.wait(ttl + 2*time.Second)
	if now := r.job(); now.Rank != jobs.Failed {
		t.Errorf("the job is %v after the last loss, want failed", now.Rank)
	}
}
