package hashjobs

import (
	"context"
	"fmt"
	mathrand "math/rand/v2"
	"sync/atomic"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

// smallQueue returns a queue with a window so small that jobs wait on disk.
func smallQueue(t *testing.T) *Queue {
	t.Helper()
	return smallQueueOn(t, func() {})
}

// smallQueueOn is smallQueue, and calls stamped in each transaction, before its commit.
func smallQueueOn(t *testing.T, beforeCommit func()) *Queue {
	t.Helper()
	q := openQueue(t, t.TempDir(), func(o *store.Options, _ *Config) {
		own := o.OnStamp
		o.OnStamp = func(changed []jobs.Changed) { beforeCommit(); own(changed) }
	})
	q.loader.window = newWindow(6, 3)
	return q
}

// take leases up to n jobs as a worker does, and fills the window when the queue requests
// it. No other loop may run.
func take(t *testing.T, q *Queue, n int) []jobs.ID {
	t.Helper()
	var got []jobs.ID
	for len(got) < n {
		leases, _ := q.grant(jobs.Worker{Name: "w"}, jobs.Capacity{Jobs: n - len(got), Iterations: 1 << 60})
		for _, l := range leases {
			got = append(got, l.ID)
		}
		select {
		case <-q.loader.refill:
			if err := q.loader.fillWindow(t.Context()); err != nil {
				t.Fatal(err)
			}
		default:
			if len(leases) == 0 {
				return got
			}
		}
	}
	return got
}

// TestWindow_every_job_is_leased_once enqueues, leases and cancels jobs of every priority
// while the window is being filled. In the end each was leased once, or cancelled first.
func TestWindow_every_job_is_leased_once(t *testing.T) {
	tier.Slow(t)
	for seed := range uint64(tier.Repeats(10, 60)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := mathrand.New(mathrand.NewPCG(seed, 1))
			q := smallQueue(t)
			open, leased := map[jobs.ID]bool{}, map[jobs.ID]bool{}
			note := func(ids []jobs.ID) {
				for _, id := range ids {
					if leased[id] || !open[id] {
						t.Fatalf("job %s was leased twice, or after its cancel was answered", id)
					}
					leased[id] = true
				}
			}
			// The loop fills the window at any moment.
			stop, fill := context.WithCancel(t.Context())
			filled := make(chan error, 1)
			go func() {
				var err error
				for stop.Err() == nil && err == nil {
					err = q.loader.fillWindow(context.WithoutCancel(stop))
				}
				filled <- err
			}()
			for range 80 {
				switch r.IntN(5) {
				case 0, 1, 2:
					for _, id := range jobstest.Enqueue(t, q, 1+r.IntN(12), r.IntN(3)*r.IntN(4)) {
						open[id] = true
					}
				case 3:
					leases, _ := q.grant(jobs.Worker{Name: "w"}, jobs.Capacity{Jobs: r.IntN(10), Iterations: 1 << 60})
					for _, l := range leases {
						note([]jobs.ID{l.ID})
					}
				case 4:
					for id := range open {
						if !leased[id] {
							if _, err := q.Cancel(t.Context(), []jobs.ID{id}, false, jobs.AckDefault); err != nil {
								t.Fatal(err)
							}
							delete(open, id)
							break
						}
					}
				}
			}
			fill()
			if err := <-filled; err != nil {
				t.Fatal(err)
			}
			note(take(t, q, 1<<20))
			for id := range open {
				if !leased[id] {
					t.Fatalf("job %s was acknowledged and never leased; %d of %d were", id, len(leased), len(open))
				}
			}
		})
	}
}

func TestWindow_urgent_jobs_pass_a_full_one(t *testing.T) {
	q := smallQueue(t)
	take(t, q, 1) // fills the window for the first time
	jobstest.Enqueue(t, q, 100, 1)
	want := jobstest.Enqueue(t, q, 1, 9)
	if got := take(t, q, 1); got[0] != want[0] {
		t.Error("a job of priority 9 came after one of priority 1")
	}
}

// TestWindow_old_jobs_do_not_starve: as many jobs arrive as are leased, so the window
// stays full enough, and those left on disk are older than new ones.
func TestWindow_old_jobs_do_not_starve(t *testing.T) {
	q := smallQueue(t)
	q.loader.window = newWindow(18, 4)
	take(t, q, 1)
	jobstest.Enqueue(t, q, 20, 1)
	waiting := map[jobs.ID]bool{}
	for _, id := range jobstest.Enqueue(t, q, 4, 1) {
		waiting[id] = true
	}
	for range 60 {
		for _, id := range take(t, q, 2) {
			delete(waiting, id)
		}
		jobstest.Enqueue(t, q, 2, 1)
	}
	if len(waiting) > 0 {
		t.Errorf("120 jobs were leased, and %d of the first 24 still wait", len(waiting))
	}
}

// hookedContext is a context that calls f each time Done is called: a way to act during a
// read.
type hookedContext struct {
	context.Context //nolint:containedctx // it is one
	f               func()
}

func (a hookedContext) Done() <-chan struct{} {
	a.f()
	return a.Context.Done()
}

// TestWindow_full_while_it_closes_the_gap: urgent jobs arrive after the position that is
// being read, and more of them than fit the window.
func TestWindow_full_while_it_closes_the_gap(t *testing.T) {
	q := smallQueue(t)
	const n = 20
	var calls atomic.Int64 // the SQL driver calls Done from a goroutine of its own too
	came := make(chan struct{})
	err := q.loader.fillWindow(hookedContext{t.Context(), func() {
		if calls.Add(1) == 5 {
			jobstest.Enqueue(t, q, n, jobs.MaxPriority)
			close(came)
		}
	}})
	if err != nil || calls.Load() < 5 {
		t.Fatalf("fillWindow() = %v after %d looks at its context", err, calls.Load())
	}
	<-came
	if got := take(t, q, n); len(got) != n {
		t.Errorf("%d jobs were acknowledged and %d of them leased", n, len(got))
	}
}
