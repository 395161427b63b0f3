package pairtest

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

const (
	// heartbeats is long enough for each node to learn the other's load.
	heartbeats = 300 * time.Millisecond

	// A chain of chainLength iterations reaches one of its checkpoints with each step.
	chainStep   = 20
	chainKeep   = 24
	chainLength = (chainKeep+1)*chainStep + 1
)

func TestOneQueue(t *testing.T) {
	t.Parallel()
	for name, scenario := range map[string]func(*virtualPair){
		"idle_worker_gets_tiny_job_of_busy_peer": idleWorkerGetsTinyJob,
		"batch_ends_at_more_urgent_jobs_of_peer": batchEndsAtUrgentJobs,
		"lower_priority_of_peer_gets_its_share":  lowerPriorityGetsShare,
		"critical_chain_of_peer_starts_early":    criticalChainStartsEarly,
		"critical_path_follows_reported_lanes":   criticalPathFollowsLanes,
		"busy_nodes_move_no_small_jobs":          busyNodesMoveNothing,
		"first_worker_to_arrive_moves_few_jobs":  firstWorkerMovesFewJobs,
		"tiny_jobs_stay_while_leased_in_bulk":    tinyJobsStayDuringDrain,
		"jobs_that_just_moved_stay_in_order":     movedJobsStayInOrder,
		"silent_peer_costs_at_most_a_second":     silentPeerCostsASecond,
		"restarts_keep_lease_and_checkpoints":    restartsKeepLease,
	} {
		t.Run(name, func(t *testing.T) {
			if err := runVirtualPair(t, 1, scenario); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestOneQueue_oneMoveServesManyLeases(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		atX       int
		roundTrip time.Duration
	}{{0, time.Second}, {hashWorkers / 2, 70 * time.Millisecond}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			if err := runVirtualPair(t, 1, func(p *virtualPair) { p.drainBacklogOfX(c.atX, c.roundTrip) }); err != nil {
				t.Error(err)
			}
		})
	}
}

// drainBacklogOfX has each worker lease one job at a time, from a backlog that spans several times the order's tolerance.
func (p *virtualPair) drainBacklogOfX(atX int, roundTrip time.Duration) {
	const perWorker, jobTime = 25, 200 * time.Millisecond
	for i := range hashWorkers {
		p.nodeOfWorker(i, atX).leaseChains(nthWorker(i), 1)
	}
	var ids []jobs.ID
	for range perWorker {
		ids = append(ids, jobstest.Enqueue(p.t, p.x.queue, hashWorkers, 0)...)
		p.sleep(jobTime)
	}

	defer p.startGossip()() // without it, a round trip of a second makes the peer count as dead
	p.setRoundTrip(roundTrip)
	p.sleep(time.Millisecond) // a write at the same instant as the connection's last one would have no latency

	start := time.Now()
	var workers sync.WaitGroup
	var leased atomic.Int64
	for i := range hashWorkers {
		workers.Go(func() {
			for range perWorker {
				leases, _ := p.nodeOfWorker(i, atX).queue.Lease(p.ctx, nthWorker(i), jobs.Capacity{Jobs: 1, Wait: 5 * time.Second})
				leased.Add(int64(len(leases))) // an error shows here
				time.Sleep(jobTime)
			}
		})
	}
	workers.Wait()
	idle := time.Since(start) - perWorker*jobTime
	p.require(int(leased.Load()) == len(ids), "%d of %d jobs were leased", leased.Load(), len(ids))
	p.require(idle <= 2*roundTrip+perWorker*jobTime/10, "the workers were idle for %v", idle)
	movedBack := p.x.pair.Peer().Counters.Stolen
	p.require(movedBack <= hashWorkers, "%d jobs have moved back", movedBack)

	p.setRoundTrip(0)
	_, err := p.x.queue.Cancel(p.ctx, ids, false, jobs.AckDefault)
	p.must(err)
}

func idleWorkerGetsTinyJob(p *virtualPair) {
	p.y.leaseChains(nthWorker(1), 1)
	var leases []jobs.Lease
	p.pending.Go(func() {
		leases, _ = p.x.queue.Lease(p.ctx, nthWorker(0), jobs.Capacity{Jobs: 1, Wait: time.Minute})
	})
	p.sleep(time.Second)
	p.y.enqueueChain(2, 0, 0)
	p.sleep(heartbeats)
	p.require(len(leases) == 1, "the job waits beside an idle worker")
}

func batchEndsAtUrgentJobs(p *virtualPair) {
	jobstest.Enqueue(p.t, p.x.queue, 10, 0)
	urgent := append(jobstest.Enqueue(p.t, p.x.queue, 1, 9), jobstest.Enqueue(p.t, p.y.queue, 9, 9)...)
	p.sleep(heartbeats)
	for left := len(urgent); left > 0; {
		leases := p.x.leaseChains(nthWorker(0), left)
		p.require(len(leases) > 0 && countLeased(leases, urgent) == len(leases), "a job overtakes the urgent ones")
		left -= len(leases)
	}
}

func lowerPriorityGetsShare(p *virtualPair) {
	older := jobstest.Enqueue(p.t, p.y.queue, 20, 0)
	p.sleep(2 * time.Second)
	jobstest.Enqueue(p.t, p.x.queue, 20, 1)
	jobstest.Enqueue(p.t, p.x.queue, 200, 9)
	got := 0
	for range 10 {
		got += countLeased(p.x.leaseChains(nthWorker(0), 17), older)
	}
	p.require(got == 9 || got == 10, "the oldest jobs got %d of 170 leases, want a seventeenth", got)
}

func criticalChainStartsEarly(p *virtualPair) {
	jobstest.Enqueue(p.t, p.x.queue, 20, 0)
	w := nthWorker(0)
	w.Cores = 2
	p.x.leaseChains(w, 1)
	long := p.y.enqueueChain(1e9, 0, 0)
	p.sleep(heartbeats)
	p.require(countLeased(p.x.leaseChains(w, 1), []jobs.ID{long}) == 1, "the longest chain waits")
}

// criticalPathFollowsLanes has a chain with a 36th of all work, which is critical with more lanes than any node has.
func criticalPathFollowsLanes(p *virtualPair) {
	wide, narrow := nthWorker(0), nthWorker(1)
	wide.Lanes, narrow.Lanes = 64, 1
	for _, n := range p.nodes() {
		n.leaseChains(wide, 1)
		var ids []jobs.ID
		for range 70 {
			ids = append(ids, p.x.enqueueChain(1e6, 0, 0))
		}
		long := p.x.enqueueChain(2e6, 0, 0)
		p.sleep(2 * time.Second)
		p.require(countLeased(p.x.leaseChains(narrow, 2), []jobs.ID{long}) == 1, "the longest chain waits, with 64 lanes at %s", n)

		_, err := p.x.queue.Cancel(p.ctx, append(ids, long), false, jobs.AckDefault)
		p.must(err)
		p.sleep(20 * time.Second) // the nodes forget the workers
	}
}

func busyNodesMoveNothing(p *virtualPair) {
	jobstest.Enqueue(p.t, p.x.queue, 300, 0)
	p.sleep(5 * time.Second)
	jobstest.Enqueue(p.t, p.y.queue, 300, 0)
	p.sleep(heartbeats)
	for range 3 {
		for i, n := range p.nodes() {
			p.require(len(n.leaseChains(nthWorker(i), 100)) == 100, "a batch is not full")
			p.require(n.pair.Peer().Counters.Stolen == 0, "jobs have moved to %s", n)
		}
	}
}

// firstWorkerMovesFewJobs has a fleet whose first worker happens to ask y. Its share then seems to be the whole backlog,
// which x would have to fetch back for the other workers.
func firstWorkerMovesFewJobs(p *virtualPair) {
	const backlog = 600
	jobstest.Enqueue(p.t, p.x.queue, backlog, 0)
	p.sleep(heartbeats)

	for i := range hashWorkers {
		n := p.x
		if i == 0 {
			n = p.y
		}
		p.require(len(n.leaseChains(nthWorker(i), 1)) == 1, "worker %d is idle", i)
		p.sleep(heartbeats)
	}
	p.require(p.countMoves() < backlog/2, "got %d moves, want fewer than %d", p.countMoves(), backlog/2)
}

// tinyJobsStayDuringDrain has jobs that cost less to compute than to move, since a move is a write at both nodes.
func tinyJobsStayDuringDrain(p *virtualPair) {
	batch := make([]jobs.Job, 3*hashlease.BulkJobs)
	for i := range batch {
		batch[i] = jobstest.Fresh(p.t, 10, 0)
	}
	_, err := p.x.queue.Enqueue(p.ctx, batch, jobs.AckDefault)
	p.must(err)

	p.x.leaseChains(nthWorker(0), hashlease.BulkJobs)
	p.sleep(heartbeats)
	p.y.leaseChains(nthWorker(1), hashlease.BulkJobs)
	p.require(p.countMoves() == 0, "got %d moves during the drain, want 0", p.countMoves())

	p.sleep(2 * time.Second)
	got := len(p.y.leaseChains(nthWorker(1), hashlease.BulkJobs))
	p.require(got == hashlease.BulkJobs, "got %d leases after the drain has stopped, want %d", got, hashlease.BulkJobs)
}

// movedJobsStayInOrder has a worker ask x after all urgent jobs have moved to y, and before y's heartbeat shows them.
func movedJobsStayInOrder(p *virtualPair) {
	jobstest.Enqueue(p.t, p.x.queue, 8, 0)
	urgent := jobstest.Enqueue(p.t, p.x.queue, 8, 9)
	p.sleep(heartbeats)

	p.y.leaseChains(nthWorker(0), 1)
	got := countLeased(p.x.leaseChains(nthWorker(1), 4), urgent)
	p.require(got == 4, "got %d urgent jobs, want 4", got)
}

// countMoves returns the number of jobs that both nodes have fetched.
func (p *virtualPair) countMoves() int64 {
	return p.x.pair.Peer().Counters.Stolen + p.y.pair.Peer().Counters.Stolen
}

func silentPeerCostsASecond(p *virtualPair) {
	const workers = 20
	jobstest.Enqueue(p.t, p.x.queue, workers, 0)
	jobstest.Enqueue(p.t, p.y.queue, workers, 9)
	running := p.y.workOn(nil, nthWorker(workers), false)
	p.sleep(heartbeats)
	for _, route := range []string{"/peer/fetch", "/peer/report", "/peer/jobs/" + running.ID.String()} {
		p.y.blockRequests(route)
	}
	start := time.Now()
	var calls sync.WaitGroup
	var got [workers]int
	for i := range got {
		calls.Go(func() { got[i] = len(p.x.leaseChains(nthWorker(i), 1)) })
	}
	running = p.x.workOn(running, nthWorker(workers), false)
	calls.Wait()
	p.require(time.Since(start) <= time.Second, "the calls took %v", time.Since(start))
	p.require(running != nil && slices.Min(got[:]) == 1, "the node did not act alone: leases %v", got)
}

// restartsKeepLease has a worker that reports to x whenever x is up, as to the node that granted its lease. A short
// outage ends before half of the chain is done, and a long one after.
func restartsKeepLease(p *virtualPair) {
	for _, outage := range []int{3, 12} {
		id, w := p.x.enqueueChain(chainLength, 0, chainKeep), nthWorker(0)
		var running *runningChain
		work := func(n *virtualNode, steps int) {
			for range steps {
				running = n.workOn(running, w, false)
				p.require(running != nil, "the lease is lost")
				p.sleep(time.Second)
			}
		}
		work(p.x, 3)
		p.x.crash()
		work(p.y, outage)
		p.y.blockRequests(feedRoute)
		p.x.start()
		work(p.x, 1)
		p.settle()
		work(p.x, 9)
		for _, n := range p.nodes() {
			v, err := n.queue.Job(p.ctx, id, 0)
			p.must(err)
			p.require(v.Worker == w.Key(), "%s shows the worker %q", n, v.Worker)
			p.require(n.chain(id).Rungs.Len() == outage+12, "%s has %d checkpoints of %d", n, n.chain(id).Rungs.Len(), outage+12)
		}
		_, err := p.x.queue.Cancel(p.ctx, []jobs.ID{id}, false, jobs.AckDefault)
		p.must(err)
	}
}

func nthWorker(i int) jobs.Worker { return jobstest.Elsewhere(fmt.Sprint("w", i)) }

func countLeased(leases []jobs.Lease, ids []jobs.ID) (n int) {
	for _, l := range leases {
		if slices.Contains(ids, l.ID) {
			n++
		}
	}
	return n
}

func (n *virtualNode) enqueueChain(iterations uint64, priority int, keep uint16) jobs.ID {
	j := jobstest.Fresh(n.p.t, iterations, priority)
	j.Keep = keep
	_, err := n.queue.Enqueue(n.p.ctx, []jobs.Job{j}, jobs.AckDefault)
	n.p.must(err)
	return j.ID
}

// chain returns the row of a hash job.
func (n *virtualNode) chain(id jobs.ID) jobs.Job {
	j, _, err := n.store.Job(n.p.ctx, id)
	n.p.must(err)
	return j
}

// leaseChains returns no lease if the node refuses, as it does while it is behind.
func (n *virtualNode) leaseChains(w jobs.Worker, most int) []jobs.Lease {
	leases, _ := n.queue.Lease(n.p.ctx, w, jobs.Capacity{Jobs: most, Iterations: 1 << 40})
	return leases
}

// runningChain is a lease whose Start follows the worker's progress.
type runningChain struct{ jobs.Lease }

// workOn leases a job if c is nil, and otherwise computes and reports one step. It returns what the worker then holds.
// A faulty worker spoils only long chains: without audits, a result that precedes the quarantine and a restart stays wrong.
func (n *virtualNode) workOn(c *runningChain, w jobs.Worker, isFaulty bool) *runningChain {
	if c == nil {
		if leases := n.leaseChains(w, 1); len(leases) > 0 {
			return &runningChain{leases[0]}
		}
		return nil
	}
	r := jobs.Report{LeaseRef: c.LeaseRef, V1: c.V1, Iterations: c.Iterations, Progress: c.Start}
	r.RungsFrom = jobs.RungsBy(c.Iterations, int(c.Keep), c.Start.Done)
	end := min(c.Start.Done+chainStep, c.Iterations)
	if isFaulty && c.Iterations == chainLength {
		r.Progress.Value[0]++
	}
	for at := &r.Progress; at.Done < end; at.Done++ {
		at.Value = jobstest.ComputeOn(at.Value, at.Done, at.Done+1)
		if jobs.RungsBy(c.Iterations, int(c.Keep), at.Done+1) > r.RungsFrom+r.Rungs.Len() {
			r.Rungs += jobs.Rungs(at.Value[:])
		}
	}
	if end == c.Iterations {
		r.Kind = jobs.ReportValue
	}
	verdicts, err := n.queue.Report(n.p.ctx, w, []jobs.Report{r})
	if jobs.CodeOf(err) == jobs.CodeUnavailable {
		verdicts, err = n.peer.queue.Report(n.p.ctx, w, []jobs.Report{r})
	}
	n.p.must(err)
	if verdicts[0] != jobs.Kept || r.Kind != jobs.ReportProgress {
		return nil
	}
	c.Start = r.Progress
	return c
}
