package sync

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/sync/gossip"
)

// endpoint is what a dial of one address meets.
type endpoint struct {
	delay   time.Duration
	err     error
	handler http.HandlerFunc
}

// readsFeed reports whether a node soon reads the feed of a peer that advertises a name.
func readsFeed(t *testing.T, hasKeys bool, byName, byIP endpoint) bool {
	t.Helper()
	endpoints := map[string]endpoint{"b.test:5000": byName, "[fd00::2]:5000": byIP}
	listeners := map[string]*pipes{}
	for addr, e := range endpoints {
		p := newPipes()
		listeners[addr] = p
		srv := &http.Server{Handler: e.handler}
		defer srv.Close()
		go func() { _ = srv.Serve(p) }()
	}
	a := newShelved("a", 1, time.Now)
	a.net.isTLS = hasKeys
	a.net.dial = func(ctx context.Context, addr, node string) (net.Conn, error) {
		if node != "b" {
			t.Errorf("%s is verified as node %q, want b", addr, node)
		}
		e := endpoints[addr]
		if err := errors.Join(ctxtime.Sleep(ctx, e.delay), e.err); err != nil {
			return nil, err
		}
		return listeners[addr].dial(ctx, "", "")
	}
	defer a.net.client.CloseIdleConnections()
	a.recordMember(gossip.Member{Node: "b", API: "b.test:5000", Gossip: "[fd00::2]:7946"})
	ctx, cancel := context.WithTimeout(t.Context(), deadSilenceLimit/2)
	defer cancel()
	a.follower.follow(ctx)
	return a.core.peer.identity().Node == "b"
}

func TestDialPeer_oneWorkingAddressIsEnough(t *testing.T) {
	peer := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", mediaFrames)
		honest(w, r)
	}
	working := endpoint{delay: time.Millisecond, handler: peer}
	for name, other := range map[string]endpoint{
		"working":        working,
		"slow":           {delay: 600 * time.Millisecond, handler: peer},
		"silent":         {delay: dialTimeout, err: context.DeadlineExceeded},
		"refused":        {err: syscall.ECONNREFUSED},
		"unknown":        {err: &net.DNSError{IsNotFound: true}},
		"another server": {handler: http.NotFound},
	} {
		for _, hasKeys := range []bool{false, true} {
			if hasKeys && name == "another server" {
				other.err = errors.New("wrong certificate")
			}
			t.Run(fmt.Sprintf("%s,keys=%t", name, hasKeys), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					if !readsFeed(t, hasKeys, other, working) {
						t.Error("the feed was not read at gossip's address")
					}
					if !readsFeed(t, hasKeys, working, other) {
						t.Error("the feed was not read at the advertised name")
					}
				})
			})
		}
	}
}

func TestDialPeer_onlyTheAdvertisedAddressShowsThatThePeerStopped(t *testing.T) {
	for refusing, want := range map[string]bool{"b.test:5000": true, "10.0.0.2:5000": false} {
		a := newShelved("a", 1, time.Now)
		a.recordMember(gossip.Member{Node: "b", API: "b.test:5000", Gossip: "10.0.0.2:7946"})
		a.net.dial = func(_ context.Context, addr, _ string) (net.Conn, error) {
			if addr == refusing {
				return nil, syscall.ECONNREFUSED
			}
			return nil, syscall.EHOSTUNREACH
		}
		if _, err := a.net.dialPeer(t.Context(), "tcp", "b.test:5000"); errors.Is(err, syscall.ECONNREFUSED) != want {
			t.Errorf("%s refuses: error %v, want a refusal: %t", refusing, err, want)
		}
	}
}
