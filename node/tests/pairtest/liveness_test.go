package pairtest

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/mutant"
)

// livenessTimeout is the time within which one of the nodes must grant a ready job.
const livenessTimeout = 10 * time.Second

// TestPrograms_liveness checks that the nodes never both leave the decisions to each other. They are most
// likely to when both have just started.
//
// Guarantee: partitions.
func TestPrograms_liveness(t *testing.T) { runOnNewPairs(t, livenessScenarios) }

var livenessScenarios = []scenario{
	oneWayCut.scenario(bothRestart),
	gossipWithoutHTTP.scenario(bothRestart, mutant.RuleSilenceIsAlone),
	refusingPeer.scenario(bothRestart),
	missingBlobs.scenario(bothRestart),
	steadyOverload.scenario(bothRestart, mutant.RuleFirstServes),
}

func TestPrograms_livenessWithEachRestart(t *testing.T) {
	tier.Soak(t)
	faults := []lastingFault{
		oneWayCut, oneWayCutWithGossip, gossipWithoutHTTP, refusingPeer, refusedFeeds, refusedQuestions, refusedClaims,
		missingBlobs, steadyOverload,
	}
	var scenarios []scenario
	for _, fault := range faults {
		for _, r := range []restarts{noRestart, xRestarts, yRestarts, bothRestart} {
			scenarios = append(scenarios, fault.scenario(r))
		}
	}
	runOnNewPairs(t, scenarios)
}

// restarts says which nodes restart when a fault has begun.
type restarts string

const (
	noRestart   restarts = "no node restarts"
	xRestarts   restarts = "x restarts"
	yRestarts   restarts = "y restarts"
	bothRestart restarts = "both nodes restart"
)

// lastingFault is a fault under which a pair must still grant leases.
type lastingFault struct {
	name  string
	begin func(*virtualPair)
	// background, if not nil, starts the rest of the fault, after the restarts.
	background func(*virtualPair) (stop func())
}

var (
	oneWayCut           = lastingFault{"a one-way cut", func(p *virtualPair) { p.x.blockPeer() }, nil}
	oneWayCutWithGossip = lastingFault{"a one-way cut with gossip", oneWayCut.begin, (*virtualPair).startGossip}
	gossipWithoutHTTP   = lastingFault{"gossip without HTTP", (*virtualPair).partition, (*virtualPair).startGossip}
	refusingPeer        = lastingFault{"a peer that refuses", func(p *virtualPair) { p.x.refuseRequests(peerRoute) }, (*virtualPair).startGossip}
	refusedFeeds        = lastingFault{"both refuse their feeds", func(p *virtualPair) { p.refuseAtBoth(feedRoute) }, (*virtualPair).startGossip}
	refusedQuestions    = lastingFault{"both refuse questions about order", func(p *virtualPair) { p.refuseAtBoth(orderRoute) }, nil}
	refusedClaims       = lastingFault{"both refuse claims", func(p *virtualPair) { p.refuseAtBoth(claimRoute) }, nil}
	missingBlobs        = lastingFault{"blobs that never arrive", (*virtualPair).withholdBlobs, nil}
	steadyOverload      = lastingFault{"steady overload", (*virtualPair).beginOverload, (*virtualPair).overload}
)

func (f lastingFault) scenario(r restarts, mutants ...string) scenario {
	run := func(p *virtualPair) {
		restarted := map[restarts][]*virtualNode{xRestarts: {p.x}, yRestarts: {p.y}, bothRestart: p.nodes()}
		p.checkLiveness(f, restarted[r])
	}
	return scenario{name: f.name + "; " + string(r), run: run, mutants: mutants}
}

func (p *virtualPair) refuseAtBoth(route string) {
	p.x.refuseRequests(route)
	p.y.refuseRequests(route)
}

// withholdBlobs gives each node a job whose input its peer cannot fetch.
func (p *virtualPair) withholdBlobs() {
	for _, n := range p.nodes() {
		n.blockRequests(blobRoute)
		n.submitMembers(largeBlob, p.member(p.newGroup(), jobs.Ordered))
	}
}

func (p *virtualPair) beginOverload() {
	p.setLink(slowRate, 2)
	p.x.delayFeed(3 * time.Second)
	p.y.delayFeed(3 * time.Second)
}

// overload submits jobs at both nodes, one and a half times as fast as slowRate replicates them.
func (p *virtualPair) overload() (stop func()) {
	return p.repeat(250*time.Millisecond, func() {
		for _, n := range p.nodes() {
			if err := n.submitBacklog(3); err != nil && p.ctx.Err() == nil {
				panic(err)
			}
		}
	})
}

// checkLiveness requires leases with and without a group, when a fault begins and once the nodes have noticed it.
func (p *virtualPair) checkLiveness(fault lastingFault, restarted []*virtualNode) {
	var rounds [2][]jobs.TaskSpec
	for i := range rounds {
		grouped := p.member(p.newGroup(), jobs.Ordered)
		ungrouped := p.member(p.newGroup(), jobs.Ordered)
		ungrouped.Group = jobs.Group{}
		rounds[i] = []jobs.TaskSpec{grouped, ungrouped}
		p.x.submitMembers(smallBlob, rounds[i]...)
	}
	fault.begin(p)
	for _, n := range restarted {
		n.crash()
	}
	for _, n := range restarted {
		n.start()
	}
	if fault.background != nil {
		defer fault.background(p)()
	}
	p.requireLeases(rounds[0])
	p.sleep(3 * time.Second)
	p.requireLeases(rounds[1])
	p.setLink(0, 0)
}

// requireLeases requires that workers at both nodes get all the jobs within livenessTimeout.
func (p *virtualPair) requireLeases(orders []jobs.TaskSpec) {
	deadline := time.Now().Add(livenessTimeout)
	for _, o := range orders {
		leases := p.pollLeases(o.Action.Kind, 1, time.Until(deadline), p.nodes()...)
		p.require(len(leases) > 0, "no node has leased %s %+v within %v", o.ID, o.Group, livenessTimeout)
	}
}
