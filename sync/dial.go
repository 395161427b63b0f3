package sync

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// fallbackDelay is the head start of the peer's first address. It is well below deadSilenceLimit.
const fallbackDelay = 100 * time.Millisecond

// dialPeer connects to the peer's advertised address or, if that is a name that is slow or fails, to its fallback
// address. With keys, whole handshakes race, since a stale address may belong to another node.
func (t *transport) dialPeer(ctx context.Context, _, addr string) (net.Conn, error) {
	node := t.peer.peerName()
	fallback := t.peer.fallbackAddr(addr)
	if fallback == "" {
		return t.dial(ctx, addr, node)
	}

	first := addr
	if t.isFallbackFirst.Load() {
		first = fallback
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	headStart, endHeadStart := context.WithCancel(ctx)
	defer endHeadStart()

	winner := make(chan net.Conn, 1)
	try := func(target string) error {
		defer endHeadStart()
		if target != first {
			_ = ctxtime.Sleep(headStart, fallbackDelay)
		}

		conn, err := t.dial(ctx, target, node)
		if err != nil {
			return err
		}

		select {
		case winner <- conn:
			cancel()
		default:
			conn.Close()
		}
		return nil
	}

	var wg sync.WaitGroup
	var fallbackErr error
	wg.Go(func() { fallbackErr = try(fallback) })
	err := try(addr)
	wg.Wait()
	if err != nil && fallbackErr != nil {
		// fallbackErr is not wrapped: the API may not listen there, so a refusal does not show that the peer has stopped.
		return nil, fmt.Errorf("%w; at gossip's address: %s", err, fallbackErr.Error())
	}
	return <-winner, nil
}

// switchAddr gives the head start to the peer's other address, after a response that may have come from another
// server. With keys, the handshake rules that out.
func (t *transport) switchAddr(addr string) {
	if !t.isTLS && t.peer.fallbackAddr(addr) != "" {
		t.isFallbackFirst.Store(!t.isFallbackFirst.Load())
		t.client.CloseIdleConnections()
	}
}
