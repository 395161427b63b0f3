package pairtest

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/mutant"
	peersync "workmanager/sync"
	"workmanager/web/api"
)

// Guarantee: restarts.
func TestRestarts(t *testing.T) {
	t.Parallel()
	runOnNewPairs(t, restartScenarios)
}

var restartScenarios = []scenario{
	{name: "a shutdown does not wait for a connection without a request", run: func(p *virtualPair) {
		conn, err := p.x.connect(p.ctx, nil)
		p.must(err)
		defer conn.Close()
		p.settle()

		took := p.x.shutDown()
		p.require(took < time.Second, "the shutdown took %v", took)
		p.x.start()
	}},

	{name: "a shutdown waits for its open pull", run: func(p *virtualPair) {
		p.x.stopDuringPullAt(p.x)
	}, mutants: []string{mutant.RuleFinishBeforeStop}},

	{name: "a shutdown waits for the peer's pull of its results", run: func(p *virtualPair) {
		p.x.stopDuringPullAt(p.y)
	}, mutants: []string{mutant.RuleFinishBeforeStop}},

	{name: "a node that hands over begins no pull", run: func(p *virtualPair) {
		p.x.pullDuringHandOverAt(p.x)
	}, mutants: []string{mutant.RuleNoPullDuringStop}},

	{name: "a node that hands over reserves no result for the peer's pull", run: func(p *virtualPair) {
		p.x.pullDuringHandOverAt(p.y)
	}, mutants: []string{mutant.RuleNoHoldDuringStop}},

	{name: "a claim that is answered after the hand-over gives no lease", run: func(p *virtualPair) {
		arbiter, other := p.arbiter()
		j := arbiter.submitNew()
		p.settle()
		arbiter.blockResponses(claimRoute)
		other.stopDuringLease(j, arbiter.unblock)
	}, mutants: []string{mutant.RuleNoLeaseAfterHandOver}},

	{name: "a hand-over waits for the slow commit of a lease", run: func(p *virtualPair) {
		arbiter, _ := p.arbiter()
		j := arbiter.submitNew()
		p.settle()
		isLeased := arbiter.stopDuringLease(j, arbiter.holdCommit())
		p.require(isLeased, "%s has not answered the lease", arbiter)
	}, mutants: []string{mutant.RuleHandOverAwaitsLease}},

	{name: "a shutdown abandons no claim", run: func(p *virtualPair) {
		arbiter, other := p.arbiter()
		j := arbiter.submitNew()
		arbiter.blockResponses(claimRoute)
		leased := other.leaseInBackground(j.kind)
		time.AfterFunc(300*time.Millisecond, arbiter.unblock)
		other.shutDown()

		ticket := <-leased
		p.require(ticket != "", "the job was claimed, but not leased")
		p.require(arbiter.lease(j, "second") == "", "both nodes leased %s", j)
		p.must(arbiter.complete(j, ticket))
		other.start()
	}, mutants: []string{mutant.RuleFinishBeforeStop}},

	{name: "a claim serves again after a job at the returning arbiter has overtaken it", run: func(p *virtualPair) {
		arbiter, other := p.arbiter()
		group, first, second := p.orderedPair()
		other.blockResponses(feedRoute)
		arbiter.standStill(550 * time.Millisecond)
		p.sleep(100 * time.Millisecond)

		arbiter.blockResponses(feedRoute)
		_, err := single(arbiter.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{first}, jobs.AckLocal))
		p.must(err)
		p.sleep(time.Millisecond)
		_, err = single(other.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{second}, jobs.AckLocal))
		p.must(err)

		// The arbiter is behind, and so agrees to the second job. The first one arrives before the claim is answered.
		arbiter.blockResponses(claimRoute)
		leased := other.leaseInBackground(group)
		arbiter.unblockResponses(feedRoute)
		p.sleep(10 * time.Millisecond)
		p.require(other.task(second.ID).Phase == jobs.Held, "the first job has not overtaken the second")
		p.settle()

		p.must(other.succeed(jobs.TaskLease{Ticket: <-leased}))
		other.runNext(second)
	}},

	{name: "a stuck consumer and an unanswered claim delay a shutdown by a second", run: func(p *virtualPair) {
		arbiter, other := p.arbiter()
		j := arbiter.submitNew()
		other.enqueueChain(1, 0, 0)
		pull, err := other.queue.HandOut(p.ctx, 1, "key")
		p.must(err)
		defer pull.Settle(false)
		arbiter.blockRequests(claimRoute)
		leased := other.leaseInBackground(j.kind)

		took := other.shutDown()
		p.require(took < 1500*time.Millisecond, "the shutdown took %v", took)
		p.require(<-leased == "", "%s leased a job after its hand-over", other)
		other.start()
	}},

	{name: "a restarted node leases nothing until its peer has heard from it", run: func(p *virtualPair) {
		p.returnUnheard(func(n *virtualNode) {
			n.shutDown()
			p.sleep(time.Second)
			n.start()
		})
	}, mutants: []string{mutant.RuleRejoin}},

	{name: "a paused node leases nothing until its peer has heard from it", run: func(p *virtualPair) {
		p.returnUnheard(func(n *virtualNode) { n.standStill(time.Second) })
	}, mutants: []string{mutant.RuleRejoin}},

	{name: "a link that works one way keeps a node behind for 2 s", run: func(p *virtualPair) {
		p.x.shutDown()
		p.sleep(time.Second) // otherwise the peer may suspect a twin at first
		p.x.blockPeer()
		p.x.start()
		p.sleep(2200 * time.Millisecond)
		p.require(p.x.pair.State() != peersync.StateBehind, "%s is still behind", p.x)
	}},

	{name: "two nodes that return together do not wait for each other's pulls", run: func(p *virtualPair) {
		p.x.shutDown()
		p.y.shutDown()
		p.setRoundTrip(10 * time.Millisecond)
		for _, n := range p.nodes() {
			n.start()
			queue := n.queue
			p.pending.Go(func() { _, _, _ = queue.Consume(p.ctx, 1, "") })
		}

		p.sleep(500 * time.Millisecond)
		p.require(p.x.pair.Behind() == nil && p.y.pair.Behind() == nil, "a node is still behind")
	}},

	{name: "a returning node waits for the peer's pull of its results", run: func(p *virtualPair) {
		p.x.enqueueChain(1, 0, 0)
		p.x.shutDown()
		p.sleep(time.Second)
		p.y.beginPull(time.Second)
		p.x.start()
		p.sleep(500 * time.Millisecond)
		p.require(len(p.x.consume(1, "second")) == 0, "the result was delivered twice")
	}, mutants: []string{mutant.RuleRejoin, mutant.RuleEchoAfterDecisions}},

	{name: "a job that is submitted at a rejoining node keeps its home", run: func(p *virtualPair) {
		p.x.shutDown()
		p.sleep(time.Second)
		p.setRoundTrip(200 * time.Millisecond)
		p.x.start()
		p.pending.Go(func() {
			_, _ = p.y.queue.Lease(p.ctx, nthWorker(0), jobs.Capacity{Jobs: 1, Iterations: 1 << 40, Wait: 5 * time.Second})
		})
		id := p.x.enqueueChain(2, 0, 0)
		p.await("x is current", func() bool { return p.x.pair.Behind() == nil })
		p.require(p.y.chain(id).Home == p.x.String(), "%s has taken over the job", p.y)
	}, mutants: []string{mutant.RuleRejoiningKeepsJobs}},

	{name: "a result with two homes is in a response once", run: func(p *virtualPair) {
		id := p.x.enqueueChain(2, 0, 0)
		p.blockFeeds()
		_, err := p.y.store.JobTable.TakeOverJobs(p.ctx, []jobs.ID{id}, p.x.String())
		p.must(err)
		for _, n := range p.nodes() {
			j := n.chain(id)
			report := jobs.Report{LeaseRef: jobs.LeaseRef{ID: id}, V1: j.V1, Iterations: 2, Kind: jobs.ReportValue}
			report.Progress = jobs.Progress{Done: 2, Value: jobstest.ComputeOn(j.V1, 1, 2)}
			_, err := n.queue.ReportHere(p.ctx, nthWorker(0), []jobs.Report{report})
			p.must(err)
			p.require(n.chain(id).Ended() && n.chain(id).Home == n.String(), "%s is not the home of a result", n)
		}

		got := p.x.consume(10, "")
		p.require(slices.Equal(got, []jobs.ID{id}), "got the results %v, want %v", got, id)
	}},

	{name: "a round's lease that the peer has superseded during a pause is withheld", run: func(p *virtualPair) {
		for _, isCompleted := range []bool{false, true} {
			arbiter, _ := p.arbiter()
			j := arbiter.submitNew()
			p.settle()
			wake := arbiter.holdCommit()
			p.supersedeDuringPause(j, arbiter.leaseInBackground(j.kind), wake, isCompleted)
		}
	}, mutants: []string{mutant.RuleWithholdAfterPause}},

	{name: "a hand-off that the peer has superseded during a pause is withheld", run: func(p *virtualPair) {
		arbiter, other := p.arbiter()
		j := p.newJob()
		j.input = nil
		order := jobs.TaskSpec{ID: j.id, Action: jobs.Action{Kind: j.kind}}
		leased := arbiter.leaseInBackground(j.kind)
		wake := arbiter.holdCommit()
		p.pending.Go(func() { _, _ = arbiter.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{order}, jobs.AckLocal) })
		p.sleep(time.Millisecond)

		p.pending.Go(func() { // the client repeats its submit at the peer
			time.Sleep(500 * time.Millisecond)
			_, _ = other.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{order}, jobs.AckLocal)
		})
		p.supersedeDuringPause(j, leased, wake, false)
	}, mutants: []string{mutant.RuleWithholdAfterPause}},

	{name: "a submitter's lease that the peer has superseded during a pause is withheld", run: func(p *virtualPair) {
		arbiter, _ := p.arbiter()
		j := arbiter.submitNew()
		p.settle()
		wake := arbiter.holdCommit()
		leased := make(chan string, 1)
		p.pending.Go(func() {
			out, _ := arbiter.tasks.Dispatcher.LeaseJob(p.ctx, j.id, "first", leaseTTL) // an error leases nothing
			leased <- out.Ticket
		})
		p.sleep(time.Millisecond)
		p.supersedeDuringPause(j, leased, wake, false)
	}, mutants: []string{mutant.RuleWithholdAfterPause}},

	{name: "any other lease is answered after a pause", run: func(p *virtualPair) {
		for _, n := range p.nodes() {
			for _, meanwhile := range []func(){func() {}, p.partition, func() { n.setClock(time.Minute) }} {
				j := n.submitNew()
				p.settle()
				wake := n.holdCommit()
				leased := n.leaseInBackground(j.kind)
				meanwhile()
				n.standStill(7 * time.Second) // outlasts the claim
				wake()

				ticket := <-leased
				p.require(ticket != "", "%s has withheld the only lease of %s", n, j)
				p.must(n.complete(j, ticket))
				p.settle()
			}
		}
	}},
}

// beginPull reserves one result, and marks it as pulled after d.
func (n *virtualNode) beginPull(d time.Duration) {
	pull, err := n.queue.HandOut(n.p.ctx, 1, "first")
	n.p.must(err)
	n.p.require(len(pull.Results) == 1, "got %d results at %s, want 1", len(pull.Results), n)
	n.p.pending.Go(func() {
		time.Sleep(d)
		pull.Settle(true)
	})
}

// stopDuringPullAt shuts n down while a node delivers a result of n, and requires that its peer does not do so again.
func (n *virtualNode) stopDuringPullAt(delivering *virtualNode) {
	p := n.p
	n.enqueueChain(1, 0, 0)
	delivering.beginPull(900 * time.Millisecond)
	n.shutDown()

	p.await("the peer takes over", func() bool { return n.peer.pair.MayTakeOver() != "" })
	p.require(len(n.peer.consume(1, "second")) == 0, "the result was delivered twice")
	n.start()
}

// pullDuringHandOverAt shuts n down, and requires that its result is delivered once although a node begins a pull during
// the hand-over. At n, that is a request which the API admitted just before the signal.
func (n *virtualNode) pullDuringHandOverAt(delivering *virtualNode) {
	p := n.p
	n.enqueueChain(1, 0, 0)
	p.settle()

	// The hand-over lasts until the peer has confirmed this job.
	n.blockRequests(feedRoute)
	_, err := n.queue.Enqueue(p.ctx, []jobs.Job{jobstest.Fresh(p.t, 2, 0)}, jobs.AckLocal)
	p.must(err)
	p.pending.Go(n.stop)
	p.sleep(time.Millisecond)

	first, err := delivering.queue.HandOut(p.ctx, 1, "")
	if jobs.CodeOf(err) != jobs.CodeStopping {
		p.must(err)
		defer first.Settle(true)
	}
	n.unblock()
	n.shutDown()

	p.await("the peer takes over", func() bool { return n.peer.pair.MayTakeOver() != "" })
	deliveries := len(first.Results) + len(n.peer.consume(1, ""))
	p.require(deliveries == 1, "the result was delivered %d times", deliveries)
	n.start()
}

// stopDuringLease shuts n down while a worker's request for j is stuck, and calls resume once n has stopped waiting
// for open decisions. It requires that exactly one node leases j, and reports whether that is n.
func (n *virtualNode) stopDuringLease(j *programJob, resume func()) (isLeased bool) {
	p := n.p
	leased := n.leaseOverHTTP(j.kind)
	time.AfterFunc(1200*time.Millisecond, resume)
	n.shutDown()
	first := <-leased

	p.sleep(6 * time.Second) // outlasts the claim
	second := n.peer.lease(j, "second")
	p.require(first == "" || second == "", "both nodes leased %s", j)
	p.require(first != "" || second != "", "no node leased %s", j)

	p.must(n.peer.complete(j, cmp.Or(first, second)))
	n.start()
	return first != ""
}

// leaseOverHTTP is leaseInBackground through the API, whose open requests a shutdown answers before it closes the store.
// The lease lasts a minute.
func (n *virtualNode) leaseOverHTTP(kind string) <-chan string {
	url := n.client.URLs[0] + "/v1/work/" + kind + "?worker=first&lease=1m"
	req, err := http.NewRequestWithContext(n.p.ctx, http.MethodPost, url, nil)
	n.p.must(err)

	leased := make(chan string, 1)
	n.p.pending.Go(func() {
		defer close(leased)
		resp, err := n.client.HTTP.Do(req)
		if err != nil {
			return
		}
		defer resp.Body.Close()

		if _, err := io.Copy(io.Discard, resp.Body); err == nil { // a node releases a lease whose input it cannot send
			leased <- resp.Header.Get(api.HeaderLease)
		}
	})
	n.p.sleep(time.Millisecond)
	return leased
}

// leaseInBackground asks for a job, and returns once the request waits. The channel gets the ticket, or "".
func (n *virtualNode) leaseInBackground(kind string) <-chan string {
	leased := make(chan string, 1)
	dispatcher := n.tasks.Dispatcher
	n.p.pending.Go(func() {
		defer close(leased)
		if l, _ := dispatcher.Lease(n.p.ctx, jobs.LeaseQuery{Kind: kind, Worker: "first", TTL: leaseTTL, Wait: time.Second}); l != nil {
			leased <- l.Ticket
		}
	})
	n.p.sleep(time.Millisecond)
	return leased
}

// holdCommit blocks the node's next transaction just before its commit until wake is called, as a pause of the
// process would.
func (n *virtualNode) holdCommit() (wake func()) {
	ctx, wake := context.WithCancel(n.p.ctx)
	n.fuse.hold.Store(&ctx)
	n.fuse.Store(beforeNextCommit)
	return wake
}

// returnUnheard lets the arbiter come back and read the peer's feed, while the peer does not hear from it and leases a job.
func (p *virtualPair) returnUnheard(leaveAndReturn func(*virtualNode)) {
	arbiter, other := p.arbiter()
	j := arbiter.submitNew()
	p.settle()
	arbiter.blockPeer()
	leaveAndReturn(arbiter)
	p.await("the peer decides alone", func() bool { return !other.pair.Connected() })
	marker := other.submitNew()
	p.await("the arbiter has read the feed", func() bool { return isOpen(arbiter.row(marker)) })
	p.sleep(200 * time.Millisecond)

	other.blockResponses(feedRoute)
	ticket := other.lease(j, "first")
	p.require(ticket != "", "%s gave no lease without its peer", other)
	p.require(arbiter.lease(j, "second") == "", "both nodes leased %s", j)
	p.settle()
	p.must(other.complete(j, ticket))
}

// supersedeDuringPause pauses the arbiter while it commits a lease of j, and lets the peer lease j meanwhile. It
// requires that only the peer's lease is answered, and that it stays valid.
func (p *virtualPair) supersedeDuringPause(j *programJob, leased <-chan string, wake func(), isCompleted bool) {
	arbiter, other := p.arbiter()
	arbiter.freeze(3 * time.Second)
	p.sleep(2500 * time.Millisecond)
	l, err := other.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: j.kind, Worker: "second", TTL: leaseTTL})
	p.require(l != nil, "%s gave no lease while its peer was frozen: %v", other, err)
	if isCompleted {
		p.must(other.complete(j, l.Ticket))
	}

	arbiter.awaitAwake()
	wake()
	p.require(<-leased == "", "both nodes leased %s", j)
	p.settle()
	if !isCompleted {
		t := arbiter.task(j.id)
		p.require(t.Phase == jobs.Leased && t.Worker == "second", "got phase %v and worker %q, want the peer's lease", t.Phase, t.Worker)
		p.must(other.complete(j, l.Ticket))
	}
}
