package pairtest

import (
	"net/http"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

// staleMark returns the header Workmanager-Stale of a probe.
func (n *virtualNode) staleMark() string {
	resp, _ := n.request("GET", "/healthz", "")
	return resp.Header.Get(api.HeaderStale)
}

func TestReturningNode_marksResponsesAfterASecond(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		p.restartBehind(func() {})
		p.sleep(900*time.Millisecond - time.Since(p.y.startedAt))
		p.require(p.y.staleMark() == "", "a short catch-up is marked")

		p.sleep(time.Second)
		resp, _ := p.y.request("GET", "/healthz", "")
		p.require(resp.Header.Get(api.HeaderStale) == "catching-up" && !resp.Close, "got the header %v, and closed: %v", resp.Header, resp.Close)
		p.require(p.x.staleMark() == "", "the node that serves is marked")
		p.require(!p.x.pair.Peer().Load.IsStale, "the peer is told that the node is stale")

		resp, _ = p.y.request("POST", "/v1/work/k", "")
		p.require(resp.StatusCode == http.StatusServiceUnavailable, "a lease: got status %d, want 503", resp.StatusCode)
		p.require(resp.Header.Get(api.HeaderStale) == "", "the 503 is marked, so a released Go client would repeat the request")

		p.endCatchUp()
		p.require(p.y.staleMark() == "", "a node that has caught up is marked")
	})
	if err != nil {
		t.Error(err)
	}
}

func TestReturningNode_marksNothingUnlessItsPeerServes(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		p.settle()
		p.setLink(slowRate, 2)
		p.x.delayFeed(40 * time.Second)
		p.y.delayFeed(40 * time.Second)
		p.x.crash()
		p.y.restart()
		p.requireFor(2*time.Second, "a node without a peer marks nothing", func() bool { return p.y.staleMark() == "" })

		p.y.crash()
		p.x.start()
		p.y.start()
		p.sleep(3 * time.Second)
		for _, n := range p.nodes() {
			p.require(n.pair.Behind() != nil, "%s is not behind", n)
			p.require(n.staleMark() == "", "%s is marked, although its peer is behind too", n)
		}
		p.endCatchUp()
	})
	if err != nil {
		t.Error(err)
	}
}

func TestReturningNode_clientWaitsAtThePeer(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		p.restartBehind(func() {})
		p.sleep(2 * time.Second)
		c := p.newClient(nil, p.y, p.x)
		defer c.Close()

		submitted, err := c.Submit(p.ctx, client.Task{Kind: "k", Ack: jobs.AckLocal})
		p.must(err)
		p.sleep(time.Second)
		p.x.completeLease(p.x.leaseOfKind("k"))

		start := time.Now()
		v, err := c.Job(p.ctx, submitted.ID, 20*time.Second)
		p.must(err)
		took := time.Since(start)
		p.require(v.Ended() && took < time.Second, "the job is %s after %v, want it ended at once", v.State(), took)
		p.require(p.y.pair.Behind() != nil, "y has caught up too early")
		p.endCatchUp()
	})
	if err != nil {
		t.Error(err)
	}
}
