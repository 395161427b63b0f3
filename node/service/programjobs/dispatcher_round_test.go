package programjobs_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/replica"
	"workmanager/node/service/commit"
)

// polls is a group of long polls for kind k.
type polls struct {
	f      *fixture
	ctx    context.Context
	wg     sync.WaitGroup
	leases chan jobs.TaskLease
}

func (f *fixture) polls() *polls {
	ctx, cancel := context.WithCancel(f.t.Context())
	p := &polls{f: f, ctx: ctx, leases: make(chan jobs.TaskLease, 4096)}
	f.t.Cleanup(func() { cancel(); p.wg.Wait() })
	return p
}

// start begins the polls, and returns when all are idle.
func (p *polls) start(queries ...jobs.LeaseQuery) {
	idle := p.f.IdleWaiters()
	for _, q := range queries {
		q.Kind, q.Wait, q.TTL = "k", jobs.MaxWait, time.Hour
		p.wg.Go(func() {
			leases, err := p.f.LeaseMany(p.ctx, q)
			if err != nil && p.ctx.Err() == nil {
				p.f.t.Error(err)
			}
			for _, l := range leases {
				p.leases <- l
			}
		})
	}
	p.awaitIdle(idle + len(queries))
}

func (p *polls) awaitIdle(n int) {
	p.f.t.Helper()
	jobstest.Await(p.f.t, p.f.IdleWaiters, func(idle int) bool { return idle == n })
}

func (p *polls) next() jobs.TaskLease {
	p.f.t.Helper()
	select {
	case l := <-p.leases:
		return l
	case <-time.After(time.Minute):
		p.f.t.Fatal("no job was leased")
		return jobs.TaskLease{}
	}
}

// slots returns n requests, each with its own worker name and memory.
func slots(n int) (queries []jobs.LeaseQuery) {
	for i := range n {
		queries = append(queries, jobs.LeaseQuery{Worker: fmt.Sprint("w", i), Has: jobs.Needs{Memory: 1<<30 + int64(i)}})
	}
	return queries
}

// submitMany submits n jobs of kind k in one commit. The job with index i has priority i%10.
func (f *fixture) submitMany(n int) {
	batch := make([]jobs.TaskSpec, n)
	for i := range batch {
		batch[i] = jobs.TaskSpec{ID: jobs.ID{0xff, byte(i >> 8), byte(i)}, Action: jobs.Action{Kind: "k"}, Priority: i % 10}
	}
	_, err := f.Submit(f.t.Context(), batch, jobs.AckDefault)
	jobstest.Check(f.t, err)
}

// countingList counts the workers whose quarantine is checked, as it is for each waiter that is considered.
type countingList struct {
	commit.QuarantineList
	n atomic.Int64
}

func (c *countingList) QuarantineReason(w jobs.Worker) string {
	c.n.Add(1)
	return c.QuarantineList.QuarantineReason(w)
}

func TestLease_newJobConsidersOneOfManyIdleWaiters(t *testing.T) {
	f := start(t)
	_, workers := f.queue.Shared()
	considered := &countingList{QuarantineList: workers.QuarantineList}
	workers.QuarantineList = considered
	p := f.polls()
	p.start(jobs.LeaseQuery{Worker: "first"})
	p.start(slots(2000)...)
	f.submit(1, "", "k")
	f.want("worker", p.next().Task.Worker, "first")
	p.awaitIdle(2000)
	f.want("waiters considered", considered.n.Load(), int64(1))
}

func TestLease_waitersShareCommitsAndGetTheMostUrgentJobs(t *testing.T) {
	f := start(t)
	p := f.polls()
	p.start(slots(300)...)
	before := f.store.Commits().Count
	f.submitMany(1000)
	leased := map[jobs.ID]bool{}
	for range 300 {
		l := p.next()
		if leased[l.Job.ID] || l.Job.Priority < 7 {
			t.Fatalf("job %s of priority %d was leased twice or too early", l.Job.ID, l.Job.Priority)
		}
		leased[l.Job.ID] = true
	}
	f.want("commits for the submission and for 256 and 44 leases", f.store.Commits().Count-before, int64(3))
}

func TestLeaseMany_leasesUpToMaxInOneCommit(t *testing.T) {
	f := start(t)
	f.submitMany(12)
	for _, want := range [][]uint8{{9, 8, 7, 6, 5, 4, 3, 2}, {1, 1, 0, 0}, nil} {
		before := f.store.Commits().Count
		leases, err := f.LeaseMany(t.Context(), jobs.LeaseQuery{Kind: "k", Max: 8})
		jobstest.Check(t, err)
		var got []uint8
		for _, l := range leases {
			got = append(got, l.Job.Priority)
			f.want("action", string(l.Task.Action), `{"kind":"k"}`)
		}
		if commits := f.store.Commits().Count - before; !slices.Equal(got, want) || commits != int64(min(len(want), 1)) {
			t.Errorf("leased priorities %v in %d commits, want %v", got, commits, want)
		}
	}
}

// setAside makes the jobs that fail on worker bad pass on worker good, until bad gets only a probe each minute.
func (f *fixture) setAside(bad, good string) { f.failInTurn(bad, good, "") }

// failInTurn fails jobs on worker first, and ends their retries on worker second with the given error.
func (f *fixture) failInTurn(first, second, reason string) {
	for i := range byte(9) {
		f.advance(time.Minute)
		f.ask(second, time.Hour)
		f.order(jobs.TaskSpec{ID: jobs.ID{0xee, i}, Retries: 1})
		f.mustEnd(f.ask(first, time.Hour), "no module")
		f.advance(2 * time.Second)
		f.mustEnd(f.ask(second, time.Hour), reason)
	}
	f.advance(time.Second)
}

func TestLease_jobThatTheFirstWaiterCannotTakeReachesTheSecond(t *testing.T) {
	job := jobs.TaskSpec{ID: jobs.ID{1}, Retries: 5, Needs: jobs.Needs{Cores: 2, Memory: 1 << 30}}
	submit := func(f *fixture) { f.order(job) }
	for name, c := range map[string]struct {
		has           jobs.Needs
		before, after func(*fixture) // the polls begin
	}{
		"too few cores":     {has: jobs.Needs{Cores: 1}, after: submit},
		"a byte too little": {has: jobs.Needs{Memory: 1<<30 - 1}, after: submit},
		"quarantined while waiting": {after: func(f *fixture) {
			jobstest.Check(t, f.OrderQuarantine(f.t.Context(), "add", "first", "ops", ""))
			submit(f)
		}},
		"failed at the job": {
			before: func(f *fixture) { submit(f); f.mustEnd(f.ask("first", time.Hour), "no module") },
			after:  func(f *fixture) { f.advance(2 * time.Second) },
		},
		"set aside, and the second has waited long": {
			before: func(f *fixture) { f.setAside("first", "other") },
			after:  func(f *fixture) { f.advance(30 * time.Second); submit(f) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			if c.before != nil {
				c.before(f)
			}
			p := f.polls()
			p.start(jobs.LeaseQuery{Worker: "first", Has: c.has})
			p.start(jobs.LeaseQuery{Worker: "second"})
			c.after(f)
			f.want("worker", p.next().Task.Worker, "second")
		})
	}
}

func TestLease_idleWaiterGetsTheJobWhenTheObstacleIsGone(t *testing.T) {
	for name, block := range map[string]func(*fixture) (unblock func()){
		"pause": func(f *fixture) func() {
			set := func(on bool) {
				_, err := f.SetPause(f.t.Context(), jobs.Pause{ID: jobs.ID{9}, Kind: "k"}, on)
				jobstest.Check(t, err)
			}
			set(true)
			return func() { set(false) }
		},
		"quarantine": func(f *fixture) func() {
			jobstest.Check(t, f.OrderQuarantine(f.t.Context(), "add", "w", "ops", ""))
			return func() { jobstest.Check(t, f.OrderQuarantine(f.t.Context(), "lift", "w", "ops", "")) }
		},
		"claim of the peer": func(f *fixture) func() {
			f.Claim([]replica.Claim{{ID: jobs.ID{1}, Attempt: 1}})
			return func() { f.advance(6 * time.Second) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			p := f.polls()
			p.start(jobs.LeaseQuery{Worker: "w"})
			unblock := block(f)
			j := f.submit(1, "", "k")
			p.awaitIdle(1)
			f.want("attempts while blocked", f.view(j.ID).Task.Attempt, 0)
			unblock()
			f.want("job", p.next().Job.ID, j.ID)
		})
	}
}

func TestLease_concurrentPollsThatExpireOrAreCancelledLeaseEachJobOnce(t *testing.T) {
	const total = 200
	f := start(t)
	var leased atomic.Int64
	var workers sync.WaitGroup
	for i := range 32 {
		workers.Go(func() {
			q := jobs.LeaseQuery{Kind: "k", Worker: fmt.Sprint("w", i), TTL: time.Hour, Max: i % 3, Wait: time.Duration(i%4) * time.Millisecond}
			for leased.Load() < total && !t.Failed() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+i)*200*time.Microsecond)
				leases, err := f.LeaseMany(ctx, q)
				if err != nil && ctx.Err() == nil || len(leases) > max(q.Max, 1) || slices.ContainsFunc(leases, func(l jobs.TaskLease) bool { return l.Task.Attempt != 1 }) {
					t.Errorf("LeaseMany = %+v, %v", leases, err)
				}
				leased.Add(int64(len(leases)))
				<-ctx.Done()
				cancel()
			}
		})
	}
	for i := range total {
		f.submit(byte(i+1), "", "k")
	}
	workers.Wait()
	f.want("leases", leased.Load(), int64(total))
	f.want("queues left", f.Queues(), 0)
}

func TestStop_endsAllPolls(t *testing.T) {
	f := start(t)
	p := f.polls()
	p.start(slots(10)...)
	f.Stop()
	p.awaitIdle(0)
	p.wg.Wait()
}
