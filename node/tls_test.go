package node_test

import (
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/node/internal/hooks"
	"workmanager/node/service/keys"
	"workmanager/node/tests/nodetest"
	peersync "workmanager/sync"
)

// TestPair_over_TLS: two nodes with the keys of init get in sync. It is not in pairtest, since a
// node's own dialer needs sockets.
func TestPair_over_TLS(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	if _, err := keys.Init(dir, []keys.Host{{Node: "a"}, {Node: "b"}}, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" }); err != nil {
		t.Fatal(err)
	}

	start := func(name string, join ...string) *peersync.Engine {
		n := nodetest.Start(t, node.Parts{}, func(c *node.Config) {
			c.Name, c.Keys.Dir = name, filepath.Join(dir, name)
			c.Gossip, c.Join = jobstest.ReserveAddr(t), join
		})
		return hooks.InsideOf(n.Node).Pair
	}
	a := start("a")
	b := start("b", a.GossipAddr())

	isInSync := func(e *peersync.Engine) bool {
		return e.Unsynced() == "" && e.Peer().Complete && e.State() == peersync.StateCurrent
	}
	jobstest.Eventually(t, "both nodes are in sync", func() bool { return isInSync(a) && isInSync(b) })
	if peer := a.Peer().Node; peer != "b" {
		t.Errorf("the peer of a is %q", peer)
	}
}
