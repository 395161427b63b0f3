package sync

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// TestTwin_peer: of two nodes with the peer's name the one that is heard is
// valid, the other is rejected, and for good once it cannot be a restart.
func TestTwin_peer(t *testing.T) {
	c := &clock{}
	x := newShelved("a", 1, c.now)
	x.up(t)
	other := peerIdentity()
	other.Boot = jobs.ID{2, 3}
	code := func(id wire.Identity) string {
		var r *wire.Refusal
		if errors.As(x.admit(httptest.NewRequest(http.MethodGet, "/peer/changes", nil), id, nil), &r) {
			return r.Code
		}
		return ""
	}
	hear := func() { x.recordHeartbeat(wire.Heartbeat{Now: c.now()}) }
	for _, s := range []struct {
		what  string
		ms    int64 // passes first
		heard bool  // and the peer was heard then
		want  string
	}{
		{"at once", 0, true, wire.RefusedSameNode},
		{"900 ms later", 900, true, wire.RefusedSameNode},
		{"the peer is silent: it was a restart", 700, false, ""},
		{"the peer is heard again", 10, true, wire.RefusedSameNode},
		{"and 1 s later", 1000, true, wire.RefusedTwin},
		{"and whatever becomes of the peer", 5000, false, wire.RefusedTwin},
	} {
		c.ms.Add(s.ms)
		if s.heard {
			hear()
		}
		if got := code(other); got != s.want {
			t.Errorf("%s: refused %q, want %q", s.what, got, s.want)
		}
		if got := code(peerIdentity()); got != "" {
			t.Errorf("%s: the peer itself is refused: %q", s.what, got)
		}
		if s.want == wire.RefusedSameNode { // gossip finds it meanwhile
			x.Alive(gossip.Member{Node: other.Node, Boot: other.Boot, API: "namesake:1"})
		}
	}
	if x.target() == "namesake:1" {
		t.Error("the refused one is followed once the peer is silent")
	}
	hear()
	x.Lost()
	other.Boot = jobs.ID{2, 4}
	if got := code(other); got != "" {
		t.Errorf("started anew after its connection broke: refused %q", got)
	}
}

// TestTwin_self: a node that its peer rejects as a twin accepts nothing until
// that is decided, and nothing more if it is confirmed.
func TestTwin_self(t *testing.T) {
	x := newShelved("b", 1, (&clock{}).now)
	takes := func() string { return string(jobs.CodeOf(x.Takes(t.Context()))) }
	if got := takes(); got != "" {
		t.Fatalf("a node that nobody refuses: %s", got)
	}
	x.requestFailed("a", wire.Refusef(wire.RefusedSameNode, "wait"))
	waits := func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return x.Takes(ctx)
	}
	if waits(t.Context()) == nil {
		t.Error("takes jobs while it is not known whether it counts")
	}
	x.mu.Lock()
	x.heardPeer(x.now())
	x.mu.Unlock()
	if got := takes(); got != "" {
		t.Errorf("after an answer of the peer: %s", got)
	}
	x.requestFailed("a", wire.Refusef(wire.RefusedTwin, "another"))
	if got := takes(); got != string(jobs.CodeUnavailable) || x.MayLease() || x.MayTakeOver() != "" || !strings.Contains(x.Outcast(), "another") {
		t.Errorf("an outcast: takes jobs %q, leases %v", got, x.MayLease())
	}
}

// TestFailed_a_pair_comes_together: it is no problem if the peer's gossip does
// not list a node yet, but it is if it never does.
func TestFailed_a_pair_comes_together(t *testing.T) {
	c := &clock{}
	x := newShelved("b", 1, c.now)
	for range 2 {
		x.requestFailed("a", wire.Refusef(wire.RefusedStranger, "not in the gossip yet"))
		if r := x.Peer().Refused; r != "" || x.log.String() != "" {
			t.Errorf("refused %q, logged %q", r, x.log.String())
		}
		c.ms.Add(4900)
	}
	c.ms.Add(200)
	x.requestFailed("a", wire.Refusef(wire.RefusedStranger, "a third"))
	if r := x.Peer().Refused; r == "" || x.log.String() == "" {
		t.Errorf("after 10 s: refused %q, logged %q", r, x.log.String())
	}
}
