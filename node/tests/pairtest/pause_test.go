package pairtest

import (
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/mutant"
	peersync "workmanager/sync"
)

const (
	aloneAfter = 2 * time.Second        // of silence
	expiryStep = 200 * time.Millisecond // how often a node looks for expired leases
	// pauseSlack is how much more than its length a pause may postpone a lease, since a node measures both ends in steps.
	pauseSlack = 2 * expiryStep
)

// TestPrograms_pauses checks that a pause of a node postpones a deadline by its own length.
//
// Guarantee: hung-nodes.
func TestPrograms_pauses(t *testing.T) {
	t.Parallel()
	runOnNewPairs(t, pauseScenarios)
}

// leaseNewFor submits a job with small blobs, and leases it for ttl.
func (n *virtualNode) leaseNewFor(ttl time.Duration) (j *programJob, ticket string) {
	p := n.p
	j = p.newJob()
	j.input, j.output = p.newBlob(smallBlob), p.newBlob(smallBlob)
	p.must(n.submit(j))
	l, err := n.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: j.kind, Worker: j.kind, TTL: ttl, Wait: 10 * time.Second})
	p.require(l != nil, "%s did not lease %s: %v", n, j, err)
	p.logf("lease %s at %s for %v", j, n, ttl)
	return j, l.Ticket
}

// standStill freezes n for d, and waits for the end of that.
func (n *virtualNode) standStill(d time.Duration) {
	n.freeze(d)
	n.p.sleep(d)
}

// requireExpiryBetweenPauses requires that a dead worker's lease of 8 s ends in time, although n stands still after every
// 4 s. After each pause, n is behind for behindFor.
func (n *virtualNode) requireExpiryBetweenPauses(pause, behindFor time.Duration) {
	const ttl, awakeFor = 8 * time.Second, 4 * time.Second
	p := n.p
	j, _ := n.leaseNewFor(ttl)
	p.sleep(awakeFor)
	for counted := awakeFor; counted <= ttl+expiryStep; counted += awakeFor - behindFor - pauseSlack {
		n.standStill(pause)
		p.sleep(awakeFor)
	}
	p.require(n.task(j.id).Phase == jobs.Ready, "the lease of a dead worker has not expired at %s", n)
}

// requirePostponed requires that a pause of n, and its catch-up, leave the remaining time of a lease as it was.
func (n *virtualNode) requirePostponed(j *programJob, pause time.Duration) {
	p := n.p
	before := time.Until(n.task(j.id).Due)
	n.standStill(pause)
	p.await(fmt.Sprint(n, " catches up"), func() bool { return n.pair.Behind() == nil })
	p.sleep(expiryStep)
	after := time.Until(n.task(j.id).Due)
	p.require((after-before).Abs() <= pauseSlack, "a lease had %v left before a pause, and has %v after it", before, after)
}

var pauseScenarios = []scenario{
	{name: "after a short pause, the arbiter does not lease a job that its peer has leased meanwhile", run: func(p *virtualPair) {
		const claimsEndAfter = 600 * time.Millisecond // of silence

		arbiter, other := p.arbiter()
		j := arbiter.submitNew()
		p.settle()

		other.blockResponses(feedRoute) // the arbiter's worker asks before the lease's row arrives
		arbiter.freeze(claimsEndAfter + expiryStep)
		p.sleep(claimsEndAfter)
		ticket := other.lease(j, "first")
		p.require(ticket != "", "%s gave no lease while its peer was frozen", other)

		arbiter.awaitAwake()
		p.require(arbiter.lease(j, "second") == "", "both nodes leased %s, want only %s", j, other)

		p.settle()
		p.must(other.complete(j, ticket))
	}, mutants: []string{mutant.RulePausedIsBehind}},

	{name: "a node that keeps pausing notices a dead peer", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.y.crash()
		p.x.restart()
		for range 2 {
			p.sleep(1200 * time.Millisecond)
			p.x.standStill(400 * time.Millisecond)
		}
		p.require(p.x.pair.State() == peersync.StateAlone, "%s is %s after 2.4 s of silence", p.x, p.x.pair.State())
		p.x.run(j)
		p.y.start()
	}, mutants: []string{mutant.RulePausePostpones}},

	{name: "a node that keeps pausing expires a lease", run: func(p *virtualPair) {
		p.y.crash()
		p.x.requireExpiryBetweenPauses(1300*time.Millisecond, 0)
		p.y.start()
	}, mutants: []string{mutant.RulePausePostpones}},

	{name: "a node that is alone since its start expires a lease between long pauses", run: func(p *virtualPair) {
		p.y.crash()
		p.x.restart()
		p.x.requireExpiryBetweenPauses(3*time.Second, aloneAfter)
		p.y.start()
	}},

	{name: "a pause and the catch-up after it postpone a lease", run: func(p *virtualPair) {
		j, ticket := p.x.leaseNewFor(time.Minute)
		p.sleep(5 * time.Second)
		p.x.requirePostponed(j, 3*time.Second)
		p.settle()
		p.y.lagFeed(5 * time.Second)
		start := time.Now()
		p.x.requirePostponed(j, 3*time.Second)
		p.require(time.Since(start) > 6*time.Second, "the pause and the catch-up took only %v", time.Since(start))
		p.setLink(0, 0)
		p.settle()
		p.must(p.x.complete(j, ticket))
	}},

	{name: "the shortest lease outlasts a freeze of any length", run: func(p *virtualPair) {
		const ttl = jobs.MinTaskLease
		p.y.crash()
		j, ticket := p.x.leaseNewFor(ttl)
		for _, ms := range []time.Duration{300, 500, 700, 900, 1500, 10_000} {
			p.sleep(ttl / 3)
			p.x.standStill(ms * time.Millisecond)
			p.sleep(ttl / 10)
			p.require(p.x.task(j.id).Phase == jobs.Leased, "the lease has expired after a freeze of %d ms", ms)
			_, err := p.x.tasks.Dispatcher.Renew(p.ctx, ticket, ttl, -1)
			p.must(err)
		}
		p.y.start()
	}},
}
