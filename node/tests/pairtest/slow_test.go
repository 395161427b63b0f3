package pairtest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/mutant"
	peersync "workmanager/sync"
)

// TestPrograms_slow checks that replication advances on a slow disk and on a link that pauses or lags.
//
// Guarantee: hung-nodes.
func TestPrograms_slow(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runOnNewPairs(t, slowScenarios)
}

// chunkBacklog is a backlog that fills more than one chunk of the feed.
const chunkBacklog = 260

// requireNotAlone requires that n counts its peer as alive.
func (n *virtualNode) requireNotAlone() {
	n.p.require(n.pair.State() != peersync.StateAlone, "%s is alone, although its peer is only slow", n)
}

// lagByReads restarts n with a backlog that its peer has not read, and that n must now read from its disk.
func (n *virtualNode) lagByReads(rows int, perRow time.Duration) {
	n.uplink.setRate(slowRate) // no row arrives before the restart
	n.p.must(n.submitBacklog(rows))
	n.setReadDelay(perRow)
	synctest.Wait()
	n.pair.Refused() // otherwise the stop would wait for a handover, long enough to make the peer alone
	n.restart()
	n.uplink.setRate(0)
}

var slowScenarios = []scenario{
	{name: "a node catches up with a slow disk, and repeats no job", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.y.shutDown()
		p.must(p.x.submitBacklog(chunkBacklog))
		p.x.run(j)
		p.x.lagByReads(1, 10*time.Millisecond)
		p.y.start()
		defer p.startGossip()()
		start := time.Now()
		p.await(fmt.Sprint(p.y, " catches up"), func() bool {
			p.y.requireNotAlone()
			p.require(p.y.lease(j, "w") == "", "%s leased a job that its peer has completed", p.y)
			return p.y.pair.State() == peersync.StateCurrent
		})
		p.require(time.Since(start) > 2*time.Second, "the catch-up took only %v: the reads were not slow", time.Since(start))
		p.x.setReadDelay(0)
	}, mutants: []string{mutant.RuleFramesWhileReading}},

	{name: "an empty node gets rows from a slow disk every few seconds", run: func(p *virtualPair) {
		p.must(p.x.submitBacklog(40))
		j := p.x.submitNew()
		p.x.setReadDelay(300 * time.Millisecond)
		p.y.replaceDisk()
		defer p.startGossip()()
		head, advancedAt := p.y.store.Head(), time.Now()
		p.await(fmt.Sprint(p.y, " catches up"), func() bool {
			p.y.requireNotAlone()
			if now := p.y.store.Head(); now != head {
				head, advancedAt = now, time.Now()
			}
			p.require(time.Since(advancedAt) < 3*time.Second, "%s has stored nothing for 3 s", p.y)
			return p.y.pair.State() == peersync.StateCurrent
		})
		p.x.setReadDelay(0)
		p.y.run(j)
	}},

	{name: "a read that is stuck for 8 s makes the peer alone", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.lagByReads(1, time.Hour)
		defer p.startGossip()()
		for range 75 {
			p.sleep(100 * time.Millisecond)
			p.y.requireNotAlone()
		}
		p.sleep(3 * time.Second)
		for range 150 { // outlasts several requests
			p.require(p.y.pair.State() == peersync.StateAlone, "%s is %s, although its peer's read is stuck", p.y, p.y.pair.State())
			p.sleep(100 * time.Millisecond)
		}
		p.y.run(j)
		p.x.setReadDelay(0)
	}},

	{name: "both nodes catch up over a link that pauses during each chunk", run: func(p *virtualPair) {
		const oneMbit = 1_000_000 / 8
		p.setLink(oneMbit, 0) // a chunk takes 8 s
		for _, n := range p.nodes() {
			p.must(n.submitBacklog(chunkBacklog))
		}
		p.x.crash()
		p.y.restart()
		p.x.start()
		defer p.startGossip()()
		defer p.pauseLink(1300*time.Millisecond, 6*time.Second)()
		p.await("both nodes catch up", func() bool {
			p.x.requireNotAlone()
			p.y.requireNotAlone()
			return p.x.pair.State() == peersync.StateCurrent && p.y.pair.State() == peersync.StateCurrent
		})
		p.setLink(0, 0)
	}},

	{name: "a renewal holds at a node that lacks earlier renewals", run: func(p *virtualPair) {
		j := p.x.submitNew()
		ticket := p.x.awaitLease(j)
		p.x.lagFeed(5 * time.Second)
		for range 3 {
			_, err := p.x.tasks.Dispatcher.Renew(p.ctx, ticket, leaseTTL, -1)
			p.must(err)
		}
		_, err := p.y.tasks.Dispatcher.Renew(p.ctx, ticket, 30*time.Second, -1)
		p.must(err)
		p.sleep(15 * time.Second)
		for _, n := range p.nodes() {
			p.require(n.task(j.id).Phase == jobs.Leased, "the lease has expired at %s, 15 s after a renewal for 30 s", n)
		}
		p.must(p.y.complete(j, ticket))
	}},
}
