// Package nodetest runs a node in the process of a test.
package nodetest

import (
	"cmp"
	"context"
	"sync"
	"testing"

	"workmanager/jobs/store/dbtest"
	"workmanager/node"
)

// Node is a running node.
type Node struct {
	*node.Node
	// Stop shuts the node down and waits for it. It may be called more than once.
	Stop func()
}

// Start runs a node until the test's cleanup, so the node outlives tb.Context.
//
// Unless changes set them otherwise, it listens on a free loopback port, has no workers, and starts from
// a copy of a migrated database. Unless parts has a StoreDSN, SQLite does not sync.
func Start(tb testing.TB, parts node.Parts, changes ...func(*node.Config)) *Node {
	tb.Helper()
	cfg := node.Default()
	cfg.Listen, cfg.DataDir, cfg.Workers = "127.0.0.1:0", dbtest.Dir(tb), 0
	for _, change := range changes {
		change(&cfg)
	}
	parts.StoreDSN = cmp.Or(parts.StoreDSN, "&_pragma=synchronous(OFF)")
	n, err := node.New(cfg, parts)
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	stop := sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			tb.Errorf("node %s: %v", cfg.Name, err)
		}
	})
	tb.Cleanup(stop)
	return &Node{Node: n, Stop: stop}
}
