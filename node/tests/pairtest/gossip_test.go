package pairtest

import (
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
)

// The gossip addresses exist only in the pair's network.
const (
	gossipOfA      = "127.0.0.1:7946"
	gossipOfB      = "127.0.0.2:7946"
	gossipOfThird  = "127.0.0.3:7946"
	gossipOfNobody = "127.0.0.4:7946"
)

// runGossipingPair runs test on a new pair that is in sync, and then shuts the nodes down. Unlike those of
// runVirtualPair, the nodes find each other by gossip, have the default limits, and also run under the race detector.
//
// configure, if not nil, changes their settings. If it gives them a fleet, they share a fake EC2.
func runGossipingPair(t *testing.T, configure func(a, b *node.Config), test func(t *testing.T, p *virtualPair, a, b *virtualNode)) {
	t.Helper()
	err := runInBubble(t, 1, func(p *virtualPair) {
		p.t.Cleanup(func() { time.Sleep(time.Minute) }) // memberlist does not wait for its goroutines

		a, b := p.x, p.y
		a.cfg.Gossip, b.cfg.Gossip, b.cfg.Join = gossipOfA, gossipOfB, []string{gossipOfA}
		for _, n := range p.nodes() {
			n.cfg.Limits, n.cfg.CompareInterval = node.Default().Limits, node.Default().CompareInterval
			n.cfg.AuditRate = 0 // the workers of these tests compute nothing
		}
		if configure != nil {
			configure(&a.cfg, &b.cfg)
		}
		if a.cfg.Fleet.On() {
			a.cloud = ec2test.New(ec2test.Options{})
			b.cloud = a.cloud
		}

		a.replaceDisk()
		b.replaceDisk()
		p.awaitSync()
		p.await("each node has stored its peer's address", func() bool { // a needs it after a crash, having no --join
			return a.store.Reading().API != "" && b.store.Reading().API != ""
		})

		test(p.t, p, a, b)

		for _, n := range []*virtualNode{b, a} {
			if n.stop != nil {
				n.shutDown()
			}
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// eachGossip runs a test with gossip, and in the long tier also with gossip muted after the first contact:
// everything must work without gossip.
func eachGossip(t *testing.T, test func(t *testing.T, mute bool)) {
	t.Run("gossip", func(t *testing.T) { test(t, false) })
	if tier.IsLong() {
		t.Run("muted", func(t *testing.T) { test(t, true) })
	}
}

// muteIf returns the settings for a run of eachGossip.
func muteIf(mute bool) func(a, b *node.Config) {
	return func(a, b *node.Config) { a.GossipMuted, b.GossipMuted = mute, mute }
}

// newNamesake returns a third node with the settings of n, but its own addresses and disk. The caller starts and stops it.
func (n *virtualNode) newNamesake() *virtualNode {
	third := newVirtualNode(n.p, "third", n.p.t.TempDir())
	cfg := n.cfg
	cfg.Advertise, cfg.Gossip, cfg.DataDir = third.cfg.Advertise, gossipOfThird, third.cfg.DataDir
	third.cfg, third.peer = cfg, n.peer
	return third
}
