package hashjobs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// fleetWorker returns the worker of an instance.
func fleetWorker(instance, process string) jobs.Worker {
	return jobs.Worker{Name: instance, Instance: process, Cores: 2, Lanes: 8, Rate: 1e6}
}

func demand(t *testing.T, q *Queue) ec2.Demand {
	t.Helper()
	d, err := q.Demand(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestBacklog_demand(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 3, 0) // of 1000 iterations each
	if _, err := a.Demand(t.Context()); !errors.Is(err, errCounting) {
		t.Errorf("Demand() before the jobs were counted = %v, want %v", err, errCounting)
	}
	if err := a.store.JobTable.Size(t.Context()); err != nil {
		t.Fatal(err)
	}
	d := demand(t, a.Queue)
	if d.Open.Jobs() != 3 || d.Open.Capped(1e9) != 3*999 || d.Queued != 3 || d.Arrived != (jobs.Work{}) || len(d.Workers) != 0 {
		t.Errorf("Demand() = %d jobs of %g, %d queued, %v arrived, workers %+v", d.Open.Jobs(), d.Open.Capped(1e9), d.Queued, d.Arrived, d.Workers)
	}
	jobstest.Enqueue(t, a.Queue, 2, 0)
	w := fleetWorker("i-1", "x")
	began := a.at
	l, ok := jobstest.LeaseTo(t, a.Queue, w)
	if !ok {
		t.Fatal("no lease")
	}
	for _, other := range []jobs.Worker{{Name: "a", Cores: 2}, jobstest.Far("1"), {Name: "i-" + string(make([]byte, maxInstanceName)), Instance: "y"}} {
		jobstest.LeaseTo(t, a.Queue, other) // not of the fleet
	}
	a.step(2 * time.Second)
	jobstest.Says(t, a.Queue, w, l, jobs.ReportProgress, 400, jobs.Value{4})
	a.step(time.Second)
	if next, ok := jobstest.LeaseTo(t, a.Queue, w); !ok || next.ID == l.ID {
		t.Fatalf("second lease %+v, %t", next, ok)
	}
	d = demand(t, a.Queue)
	want := ec2.Worker{Instance: "i-1", Lanes: 16, Rate: 1e6, Leases: 2, Remaining: 600 + 999, Leased: true, LeasedAt: began, SeenAt: a.at}
	if len(d.Workers) != 1 || d.Workers[0] != want {
		t.Errorf("workers %+v, want %+v", d.Workers, want)
	}
	if d.Queued != 0 || d.Open.Jobs() != 5 || d.Arrived != (jobs.Work{Lo: 2 * 999}) {
		t.Errorf("%d of %d jobs queued, %v arrived, want none of 5, and 1998", d.Queued, d.Open.Jobs(), d.Arrived)
	}

	// Its worker is restarted: it is still one instance.
	a.step(time.Second)
	again := fleetWorker("i-1", "z")
	again.Rate = 2e6
	jobstest.LeaseTo(t, a.Queue, again)
	want.Rate, want.SeenAt = 2e6, a.at
	if d := demand(t, a.Queue); len(d.Workers) != 1 || d.Workers[0] != want {
		t.Errorf("workers %+v, want %+v", d.Workers, want)
	}

	// Jobs that end leave the backlog.
	jobstest.Says(t, a.Queue, w, l, jobs.ReportValue, 1000, jobstest.Value(l.ID, 1000))
	if d := demand(t, a.Queue); d.Open.Jobs() != 4 || d.Workers[0].Leases != 1 || d.Workers[0].Remaining != 999 {
		t.Errorf("%d jobs, worker %+v, want 4 and one lease", d.Open.Jobs(), d.Workers[0])
	}
}

func TestBacklog_a_draining_worker_gets_no_lease(t *testing.T) {
	a := newQueueWithClock(t)
	jobstest.Enqueue(t, a.Queue, 4, 0)
	one, two := fleetWorker("i-1", "x"), fleetWorker("i-2", "y")
	l, _ := jobstest.LeaseTo(t, a.Queue, one)
	order := func(o ec2.Instructions) {
		t.Helper()
		if err := a.Instruct(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
	order(ec2.Instructions{Drain: []string{"i-1"}, Idle: map[string]time.Duration{"i-2": 15 * time.Second, "i-3": 0}})
	if _, ok := jobstest.LeaseTo(t, a.Queue, one); ok {
		t.Error("a worker that is to drain got a lease")
	}
	if _, ok := jobstest.LeaseTo(t, a.Queue, two); !ok {
		t.Error("another worker got none")
	}
	for w, want := range map[jobs.Worker]jobs.Instructions{
		one: {Drain: true}, two: {Idle: 15 * time.Second}, fleetWorker("i-3", "z"): {Idle: jobs.IdleForEver}, fleetWorker("i-4", "z"): {}, {Name: "i-1"}: {},
	} {
		if got := a.Instructions(w); got != want {
			t.Errorf("Instructions(%s) = %+v, want %+v", w.Key(), got, want)
		}
	}
	if v := jobstest.Says(t, a.Queue, one, l, jobs.ReportHandBack, 500, jobs.Value{5}); v != jobs.Kept {
		t.Errorf("verdict %d on a hand-back, want kept", v)
	}
	// The next worker resumes from there, when the job's turn comes.
	found := false
	for range 4 {
		next, _ := jobstest.LeaseTo(t, a.Queue, two)
		found = found || next.ID == l.ID && next.Start.Done == 500
	}
	if !found {
		t.Error("nobody went on where the drained worker was")
	}
	order(ec2.Instructions{}) // replaces the last orders
	jobstest.Enqueue(t, a.Queue, 1, 0)
	if _, ok := jobstest.LeaseTo(t, a.Queue, one); !ok || a.Instructions(two) != (jobs.Instructions{}) {
		t.Errorf("after other orders: a lease %t, orders %+v, want one and none", ok, a.Instructions(two))
	}
}

// A waiting worker gets the order to drain at once, and later answers only when its wait
// ends: it may be an old one that ignores the order.
func TestBacklog_a_waiting_worker_drains_at_once(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newQueueWithClock(t)
		w := fleetWorker("i-1", "x")
		lease := func(wait time.Duration) time.Duration {
			begin := time.Now()
			if got, err := a.Lease(t.Context(), w, jobs.Capacity{Jobs: 1, Iterations: 1, Wait: wait}); err != nil || len(got) != 0 {
				t.Errorf("Lease() = %v, %v, want none", got, err)
			}
			return time.Since(begin)
		}
		took := make(chan time.Duration, 1)
		go func() { took <- lease(30 * time.Second) }()
		synctest.Wait()
		if err := a.Instruct(t.Context(), ec2.Instructions{Drain: []string{"i-1"}}); err != nil {
			t.Fatal(err)
		}
		if d := <-took; d != 0 {
			t.Errorf("it got the order after %v", d)
		}
		if d := lease(30 * time.Second); d != 0 { // the answer may have been lost before the orders were in it
			t.Errorf("it waited %v before it got the order", d)
		}
		if o := a.Instructions(w); !o.Drain {
			t.Fatal("it did not get the order")
		}
		if err := a.Instruct(t.Context(), ec2.Instructions{Drain: []string{"i-1"}}); err != nil { // the next decision repeats the order
			t.Fatal(err)
		}
		if d := lease(200 * time.Millisecond); d < 200*time.Millisecond {
			t.Errorf("one that does not understand asks again after %v, want no sooner than it waits", d)
		}
	})
}

func TestStep_forgetsADrainedWorkerEarly(t *testing.T) {
	now := time.Now()
	q := openQueue(t, t.TempDir(), func(_ *store.Options, cfg *Config) { cfg.Now = func() time.Time { return now } })
	if err := q.Instruct(t.Context(), ec2.Instructions{Drain: []string{"i-1", "i-2"}}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"i-1", "i-2", "i-3"} {
		q.recordWorker(now, fleetWorker(name, "x"))
	}
	q.Instructions(fleetWorker("i-1", "x")) // only this worker receives its order
	now = now.Add(drainedTimeout + time.Second)
	if err := q.step(t.Context(), now); err != nil {
		t.Fatal(err)
	}
	if left := q.Stats(now).Workers; len(left) != 2 || left[0].Name != "i-2" {
		t.Errorf("the workers are %+v, want i-2 and i-3", left)
	}
}
