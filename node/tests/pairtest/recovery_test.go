package pairtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

func TestRecovery(t *testing.T) {
	runOnNewPairs(t, []scenario{
		{name: "open jobs precede the history", run: openJobsPrecedeHistory},
		{name: "restarts fail no pull", run: restartsFailNoPull},
		{name: "a pull without a current copy fails", run: pullWithoutCurrentCopyFails},
		{name: "doubts keep results for an hour", run: doubtsKeepResults},
		{name: "catching up repeats no held result", run: catchingUpRepeatsNoHeldResult},
		{name: "an unreplicated mark is respected", run: unreplicatedMarkIsRespected},
		{name: "jobs that moved ahead keep their place", run: movedJobsKeepPlace},
		{name: "urgent jobs of a dead node go first", run: urgentJobsOfDeadNodeGoFirst},
		{name: "running jobs stay at a peer that is behind", run: runningJobsStayAtBehindPeer},
		{name: "a short catch-up moves no job", run: shortCatchUpMovesNoJob},
		{name: "an idle worker waits for no catch-up", run: idleWorkerWaitsForNoCatchUp},
	})
}

func TestRecovery_manyJobs(t *testing.T) {
	tier.Slow(t)
	runOnNewPairs(t, []scenario{
		{name: "the backlog of the peer stays ahead", run: backlogOfPeerStaysAhead},
		{name: "a slow link keeps the rate of the copy", run: slowLinkKeepsCopyRate},
		{name: "a submit overtakes the history", run: submitOvertakesHistory},
	})
}

// serveThroughRecovery stops y, starts it with comeBack, and checks the results and the order of the jobs
// while y is behind.
func (p *virtualPair) serveThroughRecovery(comeBack func()) {
	// Leasing a lone job ends the share that the lower priorities have saved up before.
	p.x.enqueueChain(chainStep, 0, 0)
	p.x.workOn(p.x.workOn(nil, nthWorker(2), false), nthWorker(2), false)
	p.x.consume(1000, "")
	var results []jobs.ID
	var waiting [jobs.MaxPriority + 1][]jobs.ID
	submit := func(n *virtualNode, priority int) {
		waiting[priority] = append(waiting[priority], n.enqueueChain(chainStep, priority, 0))
		p.sleep(time.Millisecond)
	}
	p.sleep(20 * time.Second) // the nodes forget the earlier workers
	for i := range 24 {
		results = append(results, pick(p.rng, p.x, p.y, p.y).enqueueChain(1, 0, 0))
		submit(pick(p.rng, p.x, p.y, p.y), i%2*9)
	}

	p.y.crash()
	p.await("x is alone", func() bool { return p.x.pair.MayTakeOver() != "" })
	p.x.addHistory(1500)
	earlyKey := fmt.Sprint(p.rng.Int())
	early := p.x.consume(12, earlyKey)
	results = slices.DeleteFunc(results, func(id jobs.ID) bool { return slices.Contains(early, id) })

	p.setLink(0, 4)
	p.setRoundTrip(70 * time.Millisecond)
	comeBack()
	p.sleep(2 * time.Second)

	overtaken := 0
	for range 6 {
		p.require(slices.Equal(p.y.newest(), p.x.newest()), "a plain pull at y differs from one at x")
		p.require(slices.Equal(p.y.consume(12, earlyKey), early), "a repeated key gets other results")
		got := pick(p.rng, p.x, p.y).consume(2, pick(p.rng, "", fmt.Sprint(p.rng.Int())))
		p.require(slices.Equal(got, results[:2]), "consumed %v, want the oldest of %v", got, results)
		results = results[2:]

		running := p.x.workOn(nil, nthWorker(2), false)
		p.require(running != nil, "the worker is idle")
		priority := p.x.chain(running.ID).Priority
		p.require(running.ID == waiting[priority][0], "a job overtakes an older one")
		waiting[priority] = waiting[priority][1:]
		if priority == 0 {
			overtaken++
		}
		p.x.workOn(running, nthWorker(2), false)
		results = append(results, running.ID)
		submit(pick(p.rng, p.x, p.y), 0)
	}
	p.require(overtaken <= 1, "%d jobs have overtaken urgent ones, want at most their share of 1", overtaken)
	p.require(p.y.pair.Behind() != nil, "y has caught up before the checks ended")

	p.setLink(0, 0)
	p.setRoundTrip(0)
	p.settle()
	p.sleep(store.HoldTTL)
	got := p.y.consume(1000, "")
	p.require(slices.Equal(got, results), "after the copy, consumed %v, want %v", got, results)
	_, err := p.x.queue.Cancel(p.ctx, slices.Concat(waiting[:]...), false, jobs.AckDefault)
	p.must(err)
}

func openJobsPrecedeHistory(p *virtualPair) {
	p.y.crash()
	p.x.addHistory(600)
	open := jobstest.Enqueue(p.t, p.x.queue, 100, 0)
	p.setLink(0, 10)
	p.setRoundTrip(70 * time.Millisecond)
	p.y.replaceDisk()

	p.await("the copy has begun", func() bool { return p.y.store.Counts().Total() > 20 })
	p.y.restart() // loses the prefetched chunk
	p.await("y has the open jobs", func() bool { return int(p.y.store.Counts().Open) == len(open) })
	p.require(p.y.store.Counts().Cancelled < 100, "%d ended jobs came first", p.y.store.Counts().Cancelled)

	v, err := p.x.queue.Job(p.ctx, open[0], 0)
	p.must(err)
	p.require(!v.Durability.Both, "a row that was sent ahead counts as confirmed")
	p.setLink(0, 0)
}

func restartsFailNoPull(p *virtualPair) {
	for _, meanwhile := range []func(){func() {}, p.x.restart, p.x.crash} {
		p.settle()
		id := p.y.enqueueChain(1, 0, 0)
		p.y.crash()
		meanwhile()
		p.y.start()
		p.require(slices.Contains(p.y.newest(), id), "a plain pull lacks the result")
		p.require(slices.Contains(p.y.consume(10, ""), id), "a consuming pull lacks the result")
		p.sleep(time.Second)
	}
	p.x.start()
}

func pullWithoutCurrentCopyFails(p *virtualPair) {
	p.y.enqueueChain(1, 0, 0)
	p.y.consume(1, "key")
	defer p.keepYBehind()()
	p.x.refuseRequests("/peer/query")

	_, err := p.y.queue.Pull(p.ctx, 1)
	p.require(jobs.CodeOf(err) == jobs.CodeUnavailable, "a plain pull: got %v, want unavailable", err)
	_, _, err = p.y.queue.Consume(p.ctx, 1, "key")
	p.require(jobs.CodeOf(err) == jobs.CodeUnavailable, "a repeated key: got %v, want unavailable", err)
}

func doubtsKeepResults(p *virtualPair) {
	id := p.y.enqueueChain(1, 0, 0)
	defer p.keepYBehind()()
	doubt := store.Doubt{ID: id, Since: time.Now().Add(2*time.Second - time.Hour)}
	p.must(p.y.store.Replica.Distrust(p.ctx, store.Distrust{Doubts: []store.Doubt{doubt}}))

	for _, n := range p.nodes() {
		p.require(len(n.consume(1, "")) == 0, "%s delivers a doubted result", n)
	}
	p.sleep(2 * time.Second)
	p.require(len(p.x.consume(1, "")) == 1, "the result is held for over an hour")
}

func catchingUpRepeatsNoHeldResult(p *virtualPair) {
	for _, n := range p.nodes() {
		p.y.enqueueChain(1, 0, 0)
		catchUp := p.keepYBehind()
		response, err := n.queue.HandOut(p.ctx, 1, "")
		p.must(err)

		catchUp()
		p.sleep(2 * store.HoldTTL)
		again := p.y.consume(1, "")
		response.Settle(true)
		p.require(len(response.Results) == 1 && len(again) == 0, "got %d and %d results, want 1 and 0", len(response.Results), len(again))
	}
}

func unreplicatedMarkIsRespected(p *virtualPair) {
	p.y.enqueueChain(1, 0, 0)
	p.partition()
	p.sleep(3 * time.Second)
	p.y.addHistory(100)
	p.require(len(p.y.consume(1, "")) == 1, "y does not deliver its result")
	p.y.crash()
	p.x.unblock()
	p.y.unblock()

	defer p.keepYBehind()()
	p.require(len(p.x.consume(1, "")) == 0, "x delivers a result that y has delivered")
}

func backlogOfPeerStaysAhead(p *virtualPair) {
	older := jobstest.Enqueue(p.t, p.y.queue, 1500, 0)
	p.sleep(time.Second)
	jobstest.Enqueue(p.t, p.x.queue, 500, 0)
	defer p.keepYBehind()()

	for range 3 {
		p.sleep(time.Second)
		p.require(countLeased(p.x.leaseChains(nthWorker(0), 500), older) == 500, "younger jobs overtake those of y")
	}
}

func movedJobsKeepPlace(p *virtualPair) {
	p.x.leaseChains(nthWorker(0), 1)
	p.y.leaseChains(nthWorker(1), 1)
	jobstest.Enqueue(p.t, p.x.queue, 100, 0)
	urgent := jobstest.Enqueue(p.t, p.x.queue, 100, 9)
	p.sleep(heartbeats)
	p.y.leaseChains(nthWorker(1), 1)
	moved := p.y.pair.Peer().Counters.Stolen
	p.require(moved > 30, "only %d jobs have moved ahead", moved)

	p.y.shutDown()
	p.await("x is alone", func() bool { return p.x.pair.MayTakeOver() != "" })
	p.sleep(100 * time.Millisecond)
	got := countLeased(p.x.leaseChains(nthWorker(0), 5*17), urgent)
	p.require(got >= 5*16, "%d of 85 leases are urgent, want 16 in 17", got)
	p.y.start()
}

func urgentJobsOfDeadNodeGoFirst(p *virtualPair) {
	p.x.leaseChains(nthWorker(0), 1)
	jobstest.Enqueue(p.t, p.x.queue, 200, 0)
	urgent := jobstest.Enqueue(p.t, p.y.queue, 200, 9)

	p.y.crash()
	p.await("x is alone", func() bool { return p.x.pair.MayTakeOver() != "" })
	p.sleep(100 * time.Millisecond)
	got := countLeased(p.x.leaseChains(nthWorker(0), 10*17), urgent)
	p.require(got >= 10*16, "%d of 170 leases are urgent, want 16 in 17", got)
	p.y.start()
}

func runningJobsStayAtBehindPeer(p *virtualPair) {
	running := p.y.enqueueChain(chainStep, 0, 0)
	builtIn := jobs.Worker{Name: "built-in", Cores: 1} // its leases do not expire
	p.require(len(p.y.leaseChains(builtIn, 1)) == 1, "y leases no job")
	waiting := p.y.enqueueChain(chainStep, 0, 0)

	p.y.makeStale()
	p.await("x has taken over the waiting job", func() bool { return p.x.chain(waiting).Home == p.x.String() })
	home := p.x.chain(running).Home
	p.require(home == p.y.String(), "got the running job at %s, want it at %s", home, p.y)
	p.y.setShort(false)
}

func shortCatchUpMovesNoJob(p *virtualPair) {
	id := p.y.enqueueChain(chainStep, 0, 0)
	defer p.endCatchUp()
	p.restartYUntilSeenBehind()

	p.sleep(500 * time.Millisecond)
	home := p.x.chain(id).Home
	p.require(home == p.y.String(), "got the job at %s after half a second, want it at %s", home, p.y)
	p.await("x has taken over the job", func() bool { return p.x.chain(id).Home == p.x.String() })
}

func idleWorkerWaitsForNoCatchUp(p *virtualPair) {
	p.y.enqueueChain(chainStep, 0, 0)
	defer p.endCatchUp()
	p.restartYUntilSeenBehind()

	leases, err := p.x.queue.Lease(p.ctx, nthWorker(0), jobs.Capacity{Jobs: 1, Iterations: 1 << 40, Wait: 500 * time.Millisecond})
	p.must(err)
	p.require(len(leases) == 1, "got %d leases within half a second, want 1", len(leases))
}

// restartYUntilSeenBehind returns as soon as x knows that y is behind, which y stays until endCatchUp.
func (p *virtualPair) restartYUntilSeenBehind() {
	p.restartBehind(func() {})
	p.await("x knows that y is behind", func() bool {
		y := p.x.pair.Peer()
		return y.LoadFresh && y.Load.IsBehind
	})
}

func slowLinkKeepsCopyRate(p *virtualPair) {
	const history, roundTrip = 4000, 70 * time.Millisecond
	p.y.crash()
	p.x.addHistory(history)
	p.setRoundTrip(roundTrip)
	p.y.replaceDisk()

	defer p.repeat(10*time.Millisecond, func() {
		_, _ = p.x.queue.Enqueue(p.ctx, []jobs.Job{jobstest.Fresh(p.t, 1, 0)}, jobs.AckLocal)
	})()
	p.await("the copy has begun", func() bool { return p.y.store.Counts().Total() > 0 })
	p.sleep(7 * roundTrip) // four chunks remain, and two measure the link
	p.require(p.y.store.Counts().Cancelled == history, "y has %d of %d jobs", p.y.store.Counts().Cancelled, history)
}

func submitOvertakesHistory(p *virtualPair) {
	const perRow = 200 * time.Microsecond
	p.y.crash()
	p.x.addHistory(8000)
	p.x.setReadDelay(perRow)
	p.y.replaceDisk()
	p.await("writes wait for y", func() bool { return p.x.pair.Unsynced() == "" })

	var took time.Duration
	for range 10 {
		start := time.Now()
		p.x.enqueueChain(1, 0, 0)
		took = time.Since(start)
	}
	p.require(p.y.pair.Behind() != nil, "ten submits took as long as the copy")
	p.require(took < 150*perRow, "a submit took as long as %d old rows", took/perRow)
	p.x.setReadDelay(0)
}

// keepYBehind restarts y, which then needs half a minute to catch up, unless the returned function is called.
func (p *virtualPair) keepYBehind() (catchUp func()) {
	p.y.crash()
	p.x.addHistory(300)
	p.setLink(0, 1)
	p.setRoundTrip(100 * time.Millisecond)
	p.y.start()
	p.sleep(time.Second)

	return func() {
		p.setLink(0, 0)
		p.setRoundTrip(0)
		p.settle()
	}
}

// addHistory adds cancelled hash jobs.
func (n *virtualNode) addHistory(count int) {
	_, err := n.queue.Cancel(n.p.ctx, jobstest.Enqueue(n.p.t, n.queue, count, 0), false, jobs.AckLocal)
	n.p.must(err)
}

func (n *virtualNode) consume(top int, key string) []jobs.ID {
	results, _, err := n.queue.Consume(n.p.ctx, top, key)
	n.p.must(err)
	return resultIDs(results)
}

func (n *virtualNode) newest() []jobs.ID {
	results, err := n.queue.Pull(n.p.ctx, 1000)
	n.p.must(err)
	return resultIDs(results)
}

func resultIDs(results []jobs.Result) (ids []jobs.ID) {
	for _, r := range results {
		ids = append(ids, r.ID)
	}
	return ids
}
