package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"workmanager/sync/memnet"
)

// virtualNetwork carries gossip and HTTP in a synctest bubble, where a socket would stop the clock.
type virtualNetwork struct {
	gossip memnet.Network
	client *http.Client

	mu        sync.Mutex
	listeners map[string]*memnet.Listener // by address; guarded by mu
}

func newVirtualNetwork(t *testing.T) *virtualNetwork {
	v := &virtualNetwork{listeners: map[string]*memnet.Listener{}}
	v.client = &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return v.dial(ctx, addr, "") },
	}}

	t.Cleanup(func() {
		v.client.CloseIdleConnections()
		time.Sleep(time.Minute) // memberlist does not wait for its goroutines
	})
	return v
}

// newNode is like New, but connects the node to v.
func (v *virtualNetwork) newNode(cfg Config, parts Parts) (*Node, error) {
	transport, err := v.gossip.Listen(cfg.Gossip)
	if err != nil {
		return nil, err
	}
	parts.dial, parts.gossip = v.dial, transport
	n, err := New(cfg, parts)
	if err != nil {
		return nil, err
	}

	socket := n.listener
	pipes := memnet.NewListener(socket.Addr())
	n.listener = n.api.Listener(pipes, false)

	v.mu.Lock()
	defer v.mu.Unlock()
	v.listeners[n.Addr()] = pipes
	return n, socket.Close()
}

func (v *virtualNetwork) dial(ctx context.Context, addr, _ string) (net.Conn, error) {
	v.mu.Lock()
	listener := v.listeners[addr]
	v.mu.Unlock()

	if listener == nil {
		return nil, fmt.Errorf("dial %s: no such host", addr)
	}
	return listener.Dial(ctx)
}
