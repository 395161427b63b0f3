package hashjobs

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// withDeadPeer runs test in virtual time, on a queue that rebalances and whose peer is dead.
func withDeadPeer(t *testing.T, test func(c queueWithPeer)) {
	synctest.Test(t, func(t *testing.T) {
		c := newQueueWithPeer(t)
		for c.pair.MayTakeOver() == "" {
			time.Sleep(50 * time.Millisecond)
			c.pair.Step()
		}

		ctx, cancel := context.WithCancel(t.Context())
		var loops sync.WaitGroup
		defer loops.Wait()
		defer cancel()
		loops.Go(func() { _ = c.Rebalance(ctx) })
		loops.Go(func() { // otherwise the node would think that it was paused
			for ctx.Err() == nil {
				time.Sleep(50 * time.Millisecond)
				c.pair.Step()
			}
		})
		test(c)
	})
}

// runWriter starts the store's writer, and returns a function that stops it. Without the writer, concurrent writes wait
// for a mutex, which blocks synctest.Wait.
func (c queueWithPeer) runWriter() (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var writer sync.WaitGroup
	writer.Go(func() { _ = c.commit.Store.Run(ctx) })
	synctest.Wait()
	return func() {
		cancel()
		writer.Wait()
	}
}

// peerEnqueued stores n jobs of the peer, each younger than those before.
func (c queueWithPeer) peerEnqueued(n int, iterations uint64, priority int) {
	rows := make([]jobs.Job, n)
	for i := range rows {
		rows[i] = jobstest.Fresh(c.t, iterations, priority)
		rows[i].Origin, rows[i].Home = "b", "b"
		rows[i].CreatedAt = time.Now().UTC()
		time.Sleep(time.Microsecond)
	}
	c.sends(rows...)
}

// lease returns how many jobs a worker with one core gets.
func (c queueWithPeer) lease(most int, wait time.Duration) int {
	leases, err := c.Lease(c.t.Context(), jobs.Worker{Name: "w", Cores: 1}, jobs.Capacity{Jobs: most, Iterations: 1 << 60, Wait: wait})
	if err != nil {
		c.t.Error(err)
	}
	return len(leases)
}

func TestTakeover_takesFewLongJobsAndTheShortOnesBehindThem(t *testing.T) {
	withDeadPeer(t, func(c queueWithPeer) {
		c.lease(0, 0) // the node now has a worker
		c.peerEnqueued(20, longJobIterations+2, 0)
		c.peerEnqueued(30, 1000, 0)

		time.Sleep(time.Second)
		if got, want := c.store.JobTable.CountsOf("a").Open, int64(longJobsPerCore+30); got != want {
			c.t.Errorf("got %d jobs, want %d", got, want)
		}
	})
}

func TestTakeover_waitingChainHidesNoLaterJob(t *testing.T) {
	withDeadPeer(t, func(c queueWithPeer) {
		c.lease(0, 0)
		for _, iterations := range []uint64{1 << 40, 1000} {
			c.peerEnqueued(1, iterations, 0)
			time.Sleep(2 * refillInterval)
		}
		if got := c.store.JobTable.CountsOf("a").Open; got != 2 {
			c.t.Errorf("got %d jobs, want 2", got)
		}
	})
}

func TestTakeover_chainsOfALowerPriorityGetOnlyTheirShare(t *testing.T) {
	const chain = longJobIterations + 2
	for name, tc := range map[string]struct {
		urgent     int
		iterations uint64
		wantChains int // before the last urgent job is taken over
	}{
		"beside short jobs": {3 * takeOverBatch, 1000, 1},
		"beside chains":     {3*hashlease.LowPriorityRatio - 2, chain, 3},
	} {
		t.Run(name, func(t *testing.T) {
			withDeadPeer(t, func(c queueWithPeer) {
				const ordinary = 20
				c.peerEnqueued(ordinary, chain, 0)
				c.peerEnqueued(tc.urgent, tc.iterations, 9)

				for {
					c.lease(takeOverBatch*2, time.Second)
					time.Sleep(refillInterval)
					left, _, err := c.store.JobTable.Open(c.t.Context(), "b", store.Place{}, 1)
					if err != nil || len(left) == 0 {
						c.t.Fatalf("the peer has no job left: %v", err)
					}
					if left[0].Priority == 0 {
						return
					}
					left, _, _ = c.store.JobTable.Open(c.t.Context(), "b", store.PlaceOf(0), ordinary)
					if got := ordinary - len(left); got < 1 || got > tc.wantChains {
						c.t.Fatalf("got %d ordinary chains, want 1 to %d", got, tc.wantChains)
					}
				}
			})
		})
	}
}

func TestTakeover_takesNothingWithoutWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newQueueWithPeer(t)
		c.peerEnqueued(3, 1000, 0)
		if err := (&takeover{deps: c.deps, leases: &c.leaser}).fromDead(t.Context(), "b", 0); err != nil {
			t.Fatal(err)
		}
		if got := c.store.JobTable.CountsOf("a").Open; got != 0 {
			t.Errorf("got %d jobs, want none", got)
		}
	})
}

// busySurvivor is a takeover whose dead peer has more long jobs than the reserve admits. The test runs its rounds.
type busySurvivor struct {
	queueWithPeer
	takeover *takeover
	cores    int
}

func newBusySurvivor(t *testing.T) *busySurvivor {
	c := newQueueWithPeer(t)
	c.peerEnqueued(20, longJobIterations+2, 0)
	c.peerEnqueued(20, longJobIterations+2, 5)
	return &busySurvivor{queueWithPeer: c, takeover: &takeover{deps: c.deps, leases: &c.leaser}, cores: 1}
}

// runFor calls the takeover as Rebalance does, and returns how many calls have queried the store.
func (s *busySurvivor) runFor(d time.Duration) (queried int) {
	cancelled, cancel := context.WithCancel(s.t.Context())
	cancel()

	for range d / rebalanceInterval {
		time.Sleep(rebalanceInterval)
		if s.takeover.fromDead(cancelled, "b", s.cores) == nil {
			continue // a query would have failed
		}
		queried++
		if err := s.takeover.fromDead(s.t.Context(), "b", s.cores); err != nil {
			s.t.Fatal(err)
		}
	}
	return queried
}

func TestTakeover_restsAfterGainingNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newBusySurvivor(t)
		s.runFor(time.Second)
		if got := s.runFor(3 * maxRest); got != 3 {
			t.Errorf("got %d rounds with queries in %v, want 3", got, 3*maxRest)
		}
	})
}

func TestTakeover_changeEndsTheRest(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*busySurvivor)
		want   int64
	}{
		"a job is leased":      {func(s *busySurvivor) { take(s.t, s.Queue, 1) }, 1},
		"a worker joins":       {func(s *busySurvivor) { s.cores++ }, longJobsPerCore},
		"the peer gains a job": {func(s *busySurvivor) { s.peerEnqueued(1, 1000, 0) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newBusySurvivor(t)
				s.runFor(time.Second)

				// The second change comes before the reserves are due again.
				for range 2 {
					before := s.meter.takenOver.Load()
					tc.change(s)
					s.runFor(refillInterval)
					if got := s.meter.takenOver.Load() - before; got != tc.want {
						t.Fatalf("got %d more jobs, want %d", got, tc.want)
					}
				}
			})
		})
	}
}

// Virtual time passes only while the worker waits for a timer.
func TestTakeover_idleWorkerWaitsForNoRound(t *testing.T) {
	for name, tc := range map[string]struct {
		jobs       int
		iterations uint64
	}{
		"short": {3 * takeOverBatch, 1000},
		"long":  {10 * longJobsPerCore, longJobIterations + 2},
	} {
		t.Run(name, func(t *testing.T) {
			withDeadPeer(t, func(c queueWithPeer) {
				c.peerEnqueued(tc.jobs, tc.iterations, 0)
				begin := time.Now()
				for leased := 0; leased < tc.jobs && time.Since(begin) < time.Second; {
					leased += c.lease(tc.jobs, time.Second)
				}
				if took := time.Since(begin); took >= rebalanceInterval {
					c.t.Errorf("leasing %d jobs took %v, want less than %v", tc.jobs, took, rebalanceInterval)
				}
			})
		})
	}
}

func TestTakeover_hungDiskDelaysNoWorkerBeyondItsWait(t *testing.T) {
	withDeadPeer(t, func(c queueWithPeer) {
		c.peerEnqueued(1, 1000, 0)
		hang := make(chan struct{})
		*c.beforeCommit = func() { <-hang }

		const wait = 300 * time.Millisecond
		begin := time.Now()
		if n := c.lease(1, wait); n != 0 || time.Since(begin) != wait {
			c.t.Errorf("got %d leases after %v, want none after %v", n, time.Since(begin), wait)
		}
		close(hang)
		if n := c.lease(1, time.Second); n != 1 {
			c.t.Errorf("got %d leases once the disk is back, want 1", n)
		}
	})
}

// The report finds the job at the dead peer, but another change to the job commits before the report's takeover.
func TestTakeover_reportIsJudgedByTheNewestRow(t *testing.T) {
	for name, tc := range map[string]struct {
		change     func(queueWithPeer, jobs.ID)
		want       jobs.Verdict
		wantLeases int // for other workers
	}{
		"taken over": {func(c queueWithPeer, _ jobs.ID) { c.takesOver(1) }, jobs.Kept, 0},
		"given back": {queueWithPeer.peerReturns, jobs.Kept, 0},
		"completed":  {queueWithPeer.peerHasValue, jobs.Lost, 0},
		"failed":     {queueWithPeer.peerFails, jobs.Lost, 0},
		"other data": {fates["becomes other work"].befalls, jobs.Lost, 1},
	} {
		for window, backlog := range map[string]int{"window with room": 1, "full window": 30} {
			t.Run(name+"/"+window, func(t *testing.T) {
				withDeadPeer(t, func(c queueWithPeer) {
					defer c.runWriter()()
					jobstest.Enqueue(c.t, c.Queue, backlog, 9)
					j := c.row(c.theirs())
					ref := jobs.LeaseRef{ID: j.ID, Fence: jobs.Fence{Boot: jobs.ID{7}, N: 1}}
					l := jobs.Lease{LeaseRef: ref, V1: j.V1, Iterations: j.Iterations}

					verdict := make(chan jobs.Verdict, 1)
					*c.beforeCommit = func() {
						go func() {
							verdict <- jobstest.Says(c.t, c.Queue, jobstest.Far("1"), l, jobs.ReportProgress, 5, jobs.Value{5})
						}()
						synctest.Wait() // until the report waits for the writer
					}
					tc.change(c, j.ID)

					if got := <-verdict; got != tc.want {
						c.t.Errorf("got verdict %d, want %d", got, tc.want)
					}
					if n := c.leases(j.ID); n != tc.wantLeases {
						c.t.Errorf("another worker got %d leases of the job, want %d", n, tc.wantLeases)
					}
				})
			})
		}
	}
}
