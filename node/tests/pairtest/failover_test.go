package pairtest

import (
	"testing"
	"time"

	"workmanager/jobs"
)

// promisedFailover is how soon a node leases a job after its peer has hung.
const promisedFailover = 1500 * time.Millisecond

// Each of these leases begins with a call to the arbiter, which hangs.
//
// Guarantee: hung-nodes.
func TestPrograms_hungArbiterDoesNotDelayFailover(t *testing.T) {
	failover := func(submit func(*virtualNode) (kind string)) func(*virtualPair) {
		return func(p *virtualPair) {
			_, survivor := p.arbiter()
			kind := submit(survivor)
			p.settle()
			p.partition()
			hungAt := time.Now()
			l, err := survivor.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: kind, TTL: time.Hour, Wait: time.Minute})
			p.must(err)
			p.require(l != nil, "%s leased no job", survivor)
			p.require(time.Since(hungAt) <= promisedFailover, "%s leased the job after %v", survivor, time.Since(hungAt))
			p.must(survivor.endLease(*l))
		}
	}
	runOnNewPairs(t, []scenario{
		{name: "a plain job", run: failover(func(n *virtualNode) string {
			o := n.p.member(n.p.newGroup(), jobs.Ordered)
			o.Group = jobs.Group{}
			n.submitMembers(smallBlob, o)
			return o.Action.Kind
		})},
		{name: "a job under a limit", run: failover(func(n *virtualNode) string {
			kind, _ := n.limitedKind(1, jobs.Rate{}, 1)
			return kind
		})},
		{name: "an ordered job", run: failover(func(n *virtualNode) string {
			o := n.p.member(n.p.newGroup(), jobs.Ordered)
			n.submitMembers(smallBlob, o)
			return o.Action.Kind
		})},
	})
}
