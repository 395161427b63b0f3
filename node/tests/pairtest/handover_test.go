package pairtest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	peersync "workmanager/sync"
	"workmanager/web/api"
)

const (
	handoverWait = 5 * time.Minute
	// loneStartTime is how long a node without a mark may take to serve without its peer.
	loneStartTime = aloneAfter + 200*time.Millisecond
)

func (n *virtualNode) markPath() string { return filepath.Join(n.cfg.DataDir, "handed-over") }

func (n *virtualNode) hasMark() bool {
	_, err := os.Stat(n.markPath())
	return err == nil
}

// leave shuts n down, and lets its peer notice.
func (n *virtualNode) leave() {
	n.shutDown()
	n.p.sleep(time.Second)
}

// handOverAndStartFirst stops x, lets y complete one job and cancel another, stops y, and starts x.
func (p *virtualPair) handOverAndStartFirst() (completed, cancelled *programJob) {
	completed, cancelled = p.x.submitNew(), p.x.submitNew()
	p.x.leave()
	p.y.run(completed)
	p.must(p.y.cancel(cancelled))
	p.y.leave()
	p.x.start()
	return completed, cancelled
}

func (n *virtualNode) requireStateAfter(d time.Duration, want peersync.State) {
	n.p.sleep(d)
	got := n.pair.State()
	n.p.require(got == want, "%s is %s, want %s", n, got, want)
}

// Guarantee: restarts.
func TestHandover_nodeThatStoppedFirstWaitsForItsPeer(t *testing.T) {
	t.Parallel()
	runOnNewPairs(t, []scenario{{name: "it repeats nothing, and takes submits", run: func(p *virtualPair) {
		hash := p.x.submitHashJobs(1, 1000)[0]
		p.y.submitHashJobs(1, 1)
		completed, cancelled := p.handOverAndStartFirst()
		p.x.requireStateAfter(10*time.Second, peersync.StateBehind)

		p.require(p.x.lease(completed, "w") == "" && p.x.lease(cancelled, "w") == "", "x leased a job that has ended at its peer")
		leases, _ := p.x.leaseHashJob("w")
		p.require(len(leases) == 0, "x leased the hash job %s", hash)
		results, _, _ := p.x.queue.Consume(p.ctx, 1, "")
		p.require(len(results) == 0, "x delivered a result of its peer")

		p.require(p.x.isReady(), "x is not ready")
		resp, body := p.x.request("POST", "/v1/kinds/mail/jobs?group=g&unique=true", "in")
		p.require(resp.StatusCode == http.StatusCreated, "a submit got %s: %s", resp.Status, body)
		p.x.submitNew()

		p.y.start()
		p.settle()
		p.sleep(time.Second)
		p.require(!p.x.hasMark() && !p.y.hasMark(), "a node that has caught up keeps its mark")
	}}, {name: "status names the mark, and deleting it ends the wait", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.leave()
		p.y.leave()
		p.x.start()
		p.sleep(loneStartTime)

		status, err := p.x.client.Status(p.ctx)
		p.must(err)
		namesMark := func(problem api.StatusProblem) bool {
			return strings.Contains(problem.Text, "node "+p.y.cfg.Name) && strings.Contains(problem.Text, "delete "+p.x.markPath())
		}
		p.require(slices.ContainsFunc(status.Problems, namesMark), "got the problems %+v, want one that names the peer and the mark", status.Problems)

		p.must(os.Remove(p.x.markPath()))
		p.x.requireStateAfter(time.Second, peersync.StateAlone)
		p.require(!p.x.hasMark(), "the mark is back")
		p.x.run(j)
		p.y.start()
	}}, {name: "a schedule is handed over too", run: func(p *virtualPair) {
		p.x.setHourly("v1")
		p.x.leave()
		p.y.leave()
		p.x.start()
		p.x.requireStateAfter(loneStartTime, peersync.StateBehind)
		p.y.start()
	}}, {name: "a peer that leaves before the node has caught up does not end the wait", run: func(p *virtualPair) {
		p.x.submitNew()
		p.x.leave()
		p.must(p.y.submitBacklog(20))
		p.setLink(slowRate, 2)
		p.x.start()
		p.await("x hears from y", p.x.pair.Connected)
		p.y.crash()
		p.x.requireStateAfter(10*time.Second, peersync.StateBehind)
		p.setLink(0, 0)
		p.y.start()
	}}})
}

// Guarantee: restarts.
func TestHandover_nodeStartsAloneIfNothingCanRepeat(t *testing.T) {
	t.Parallel()
	runOnNewPairs(t, []scenario{{name: "it was idle", run: func(p *virtualPair) {
		p.x.run(p.x.submitNew())
		p.x.addReportVersion("1")
		p.x.setHourly("v1")
		p.must(p.x.removeHourly())
		p.x.leave()
		p.y.leave()
		p.x.start()
		p.x.requireStateAfter(loneStartTime, peersync.StateAlone)
		p.y.start()
	}}, {name: "it stopped last", run: func(p *virtualPair) {
		p.x.submitNew()
		p.x.leave()
		p.y.leave()
		p.y.start()
		p.y.requireStateAfter(loneStartTime, peersync.StateAlone)
		p.x.start()
	}}, {name: "it has caught up since", run: func(p *virtualPair) {
		p.x.submitNew()
		p.x.leave()
		p.x.start()
		p.settle()
		p.y.shutDown()
		p.x.requireStateAfter(400*time.Millisecond, peersync.StateAlone)
		p.x.leave()
		p.x.start()
		p.x.requireStateAfter(loneStartTime, peersync.StateAlone)
		p.y.start()
	}}, {name: "an empty node has replaced its peer", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.leave()
		p.y.leave()
		p.x.start()
		p.sleep(loneStartTime)
		p.y.replaceDisk()
		p.x.requireStateAfter(loneStartTime, peersync.StateCurrent)
		p.x.run(j)
	}}})
}

// Guarantee: restarts.
func TestHandover_waitLastsFiveMinutesOverAllStarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runOnNewPairs(t, []scenario{{name: "with a stop and a crash", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.leave()
		p.y.leave()
		for _, stop := range []func(){p.x.leave, p.x.crash} {
			p.x.start()
			p.x.requireStateAfter(2*time.Minute, peersync.StateBehind)
			stop()
			p.sleep(time.Hour)
		}

		p.x.start()
		p.x.requireStateAfter(handoverWait-4*time.Minute-time.Second, peersync.StateBehind)
		p.x.requireStateAfter(4*time.Second, peersync.StateAlone)
		p.x.restart()
		p.x.requireStateAfter(loneStartTime, peersync.StateAlone)
		p.x.run(j)
		p.y.start()
	}}})
}

// The nodes stop gracefully and start in any order, while a worker takes whatever it can get.
//
// Guarantee: restarts.
func TestHandover_seeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(2, 100)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkStopsAndStarts); err != nil {
				t.Error(err)
			}
		})
	}
}

func walkStopsAndStarts(p *virtualPair) {
	for range 40 {
		n := pick(p.rng, p.nodes()...)
		switch {
		case n.stop == nil:
			n.start()
		case p.rng.IntN(2) == 0:
			n.shutDown()
		default:
			n.submitNew()
		}
		p.sleep(pick(p.rng, 10*time.Millisecond, time.Second, 3*time.Second))

		for _, at := range p.liveNodes() {
			for _, j := range p.jobs {
				// Most jobs wait for a later step, so that there are some to hand over.
				if !j.hasOutput && p.rng.IntN(4) > 0 {
					continue
				}
				if ticket := at.lease(j, "w"); ticket != "" {
					p.require(!j.hasOutput, "%s runs again at %s", j, at)
					p.must(at.complete(j, ticket))
				}
			}
		}
	}

	for _, n := range p.nodes() {
		if n.stop == nil {
			n.start()
		}
	}
}
