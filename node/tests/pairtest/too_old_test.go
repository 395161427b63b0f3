package pairtest

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

// startTooOld starts n as a node that its peer must refuse.
func (n *virtualNode) startTooOld() {
	n.protocol = wire.ProtoMin - 1
	n.start()
}

func (n *virtualNode) startUpgraded() {
	n.protocol = 0
	n.start()
}

// requireRefusal checks that n is not ready and refuses submits, with the advice to upgrade its peer.
func (n *virtualNode) requireRefusal() {
	advice := "stop node " + n.peer.cfg.Name + ", and upgrade it"
	for path, method := range map[string]string{"/readyz": "GET", "/v1/kinds/mail/jobs": "POST", "/v1/work/mail": "POST", "/enqueue?iterations=9": "PUT"} {
		resp, body := n.request(method, path, "in")
		isRefused := resp.StatusCode == http.StatusServiceUnavailable && strings.Contains(string(body), advice)
		n.p.require(isRefused, "%s %s got %s: %s", method, path, resp.Status, body)
	}

	status, err := n.client.Status(n.p.ctx)
	n.p.must(err)
	n.p.require(!status.Writable && status.WriteProblemCode == "peer_too_old", "got the write problem %q", status.WriteProblemCode)
}

// workOffBacklogAndUpgrade lets y, which is too old, complete a backlog, and then upgrades y. x must lease none of it.
func (p *virtualPair) workOffBacklogAndUpgrade(backlog []*programJob) {
	requireNoLease := func() {
		for _, j := range backlog {
			resp, _ := p.x.request("POST", "/v1/work/"+j.kind, "")
			p.require(resp.StatusCode != http.StatusOK, "x leased %s", j)
		}
	}
	p.sleep(2 * loneStartTime)
	p.x.requireRefusal()
	requireNoLease()
	for _, j := range backlog {
		p.y.run(j)
	}

	p.y.leave()
	p.x.requireStateAfter(10*time.Second, peersync.StateBehind)
	requireNoLease()
	p.x.restart()
	p.x.requireStateAfter(10*time.Second, peersync.StateBehind)
	requireNoLease()

	p.y.startUpgraded()
	p.settle()
	requireNoLease()
	p.sleep(2 * time.Second)
	p.require(p.x.isReady() && !p.x.hasMark(), "x has not recovered")
}

// Guarantee: deployment.
func TestTooOld_noJobRunsTwice(t *testing.T) {
	t.Parallel()
	runOnNewPairs(t, []scenario{
		{name: "at a start", run: func(p *virtualPair) {
			backlog := []*programJob{p.x.submitNew(), p.y.submitNew()}
			p.x.crash() // an old release leaves no mark
			p.y.crash()
			p.y.startTooOld()
			p.x.start()
			p.workOffBacklogAndUpgrade(backlog)
		}},
		{name: "while the node is alone", run: func(p *virtualPair) {
			backlog := []*programJob{p.x.submitNew(), p.y.submitNew()}
			p.y.crash()
			p.x.requireStateAfter(loneStartTime, peersync.StateAlone)
			p.y.startTooOld()
			p.workOffBacklogAndUpgrade(backlog)
		}},
	})
}

// Guarantee: deployment.
func TestTooOld_waitStartsWhenThePeerFallsSilent(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runOnNewPairs(t, []scenario{{name: "after a long refusal", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.y.crash()
		p.y.startTooOld()
		p.x.requireStateAfter(handoverWait+time.Minute, peersync.StateBehind)
		p.x.requireRefusal()

		p.y.crash()
		p.x.requireStateAfter(handoverWait, peersync.StateBehind)
		p.x.requireStateAfter(10*time.Second, peersync.StateAlone)
		p.x.run(j)
		p.y.startUpgraded()
	}}})
}
