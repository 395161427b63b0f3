// Package nodetest runs a node in the process of a test.
package nodetest

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/store/dbtest"
	"workmanager/node"
	"workmanager/node/internal/hooks"
	"workmanager/sync/memnet"
)

// On a busy machine, a shutdown may take longer than a node allows.
func init() { *hooks.DrainTimeout = time.Minute }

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
	return run(tb, open(tb, parts, changes...))
}

// StartVirtual is like Start for a synctest bubble, where a socket would stop the clock. Only the
// returned transport reaches the node.
func StartVirtual(tb testing.TB, changes ...func(*node.Config)) (*Node, *http.Transport) {
	tb.Helper()
	n := open(tb, node.Parts{}, changes...)

	inside := hooks.InsideOf(n)
	socket := *inside.Listener
	pipes := memnet.NewListener(socket.Addr())
	*inside.Listener = inside.API.Listener(pipes, false)

	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return pipes.Dial(ctx) },
	}
	tb.Cleanup(func() {
		_ = socket.Close() // it has only reserved the address
		transport.CloseIdleConnections()
		time.Sleep(time.Minute) // net/http lingers before it closes a connection
	})
	return run(tb, n), transport
}

func open(tb testing.TB, parts node.Parts, changes ...func(*node.Config)) *node.Node {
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
	return n
}

func run(tb testing.TB, n *node.Node) *Node {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	stop := sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			tb.Errorf("node at %s: %v", n.Addr(), err)
		}
	})
	tb.Cleanup(stop)
	return &Node{Node: n, Stop: stop}
}
