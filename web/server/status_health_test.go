package server_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server"
)

func TestReadyz_says_what_is_not_as_it_should_be(t *testing.T) {
	for _, row := range []struct {
		status api.Status
		want   string
	}{
		{api.Status{Writable: true, Peer: api.PeerStatus{Session: "none"}}, `{"status":"ok"}`},
		{api.Status{Writable: true, Peer: api.PeerStatus{Session: "sync", Complete: true}}, `{"status":"ok"}`},
		{api.Status{Writable: true, Peer: api.PeerStatus{Session: "sync"}}, `{"status":"ok","reasons":["catching_up"]}`},
		{api.Status{Writable: true, Peer: api.PeerStatus{Session: "connected", Complete: true}}, `{"status":"ok","reasons":["peer_down"]}`},
		{api.Status{Writable: true, Peer: api.PeerStatus{Session: "connected", Complete: true, Stale: "secret"}}, `{"status":"ok","reasons":["peer_down","catching_up"]}`},
		{api.Status{Peer: api.PeerStatus{Session: "down"}, WriteProblem: "secret"}, `{"status":"ok","reasons":["read_only","peer_down","catching_up"]}`},
	} {
		got := get(pageServer(t, fixedStatus{status: row.status}), "GET", "/readyz")
		if text := strings.TrimSpace(body(t, got)); got.StatusCode != 200 || text != row.want {
			t.Errorf("/readyz of %+v: %d %s, want %s", row.status, got.StatusCode, text, row.want)
		}
	}
}

func TestReadyz_syncFailsUnlessTheNodeHasCaughtUp(t *testing.T) {
	const behind, down = "not caught up", "peer is down"
	for name, row := range map[string]struct {
		peer api.PeerStatus
		want string // in the error; "" for 200
	}{
		"single node":       {api.PeerStatus{Session: "none"}, ""},
		"idle":              {api.PeerStatus{Session: "sync", Complete: true, PeerComplete: true}, ""},
		"under load":        {api.PeerStatus{Session: "sync", Complete: true, Behind: 900, BehindSeconds: 3, Arriving: 2, ArrivingSeconds: 4, NotInStep: "secret"}, ""},
		"slow or new peer":  {api.PeerStatus{Session: "catchup", Complete: true, UnderReplicated: 9000, LagSeconds: 20}, ""},
		"peer never seen":   {api.PeerStatus{Session: "down"}, down},
		"peer down":         {api.PeerStatus{Session: "down", Complete: true}, down},
		"only connected":    {api.PeerStatus{Session: "connected", Complete: true}, down},
		"peer gone":         {api.PeerStatus{Session: "connected", Complete: true, Gone: true}, down},
		"refused":           {api.PeerStatus{Session: "down", Refused: "secret"}, "rejects this node"},
		"copying":           {api.PeerStatus{Session: "sync"}, behind},
		"copying again":     {api.PeerStatus{Session: "sync", Complete: true, Refilling: true}, behind},
		"cannot store rows": {api.PeerStatus{Session: "sync", Complete: true, Stale: "secret"}, behind},
		"rows are late":     {api.PeerStatus{Session: "sync", Complete: true, Behind: 1, BehindSeconds: 11}, behind},
		"blobs are late":    {api.PeerStatus{Session: "sync", Complete: true, Arriving: 1, ArrivingSeconds: 11}, behind},
	} {
		h := pageServer(t, fixedStatus{status: api.Status{Writable: true, Peer: row.peer}})
		wantStatus := 200
		if row.want != "" {
			wantStatus = 503
		}
		got := get(h, "GET", "/readyz?sync=true")
		if text := body(t, got); got.StatusCode != wantStatus || !strings.Contains(text, row.want) || strings.Contains(text, "secret") {
			t.Errorf("%s: %d %s, want %d with %q", name, got.StatusCode, text, wantStatus, row.want)
		}
		for _, path := range []string{"/readyz", "/readyz?sync=false"} {
			if got := get(h, "GET", path); got.StatusCode != 200 {
				t.Errorf("%s: %s: %d, want 200", name, path, got.StatusCode)
			}
		}
	}
	if got := get(pageServer(t, fixedStatus{}), "GET", "/readyz?sync=yes"); got.StatusCode != 422 {
		t.Errorf("sync=yes: %d, want 422", got.StatusCode)
	}
}

func TestReadyz_syncPassesOnlyAtACurrentNode(t *testing.T) {
	for state, want := range map[string]int{api.NodeCurrent: 200, api.NodeBehind: 503, api.NodeAlone: 503} {
		status := api.Status{State: state, Writable: true, Peer: api.PeerStatus{Session: "sync", Complete: true}}
		h := pageServer(t, fixedStatus{status: status})
		if got := get(h, "GET", "/readyz?sync=true"); got.StatusCode != want {
			t.Errorf("%s: %d, want %d", state, got.StatusCode, want)
		}
		if got := get(h, "GET", "/readyz"); got.StatusCode != 200 {
			t.Errorf("%s: %d without sync, want 200", state, got.StatusCode)
		}
	}
}

// readinessOnly is a reporter that fails the test if it is asked for the whole status.
type readinessOnly struct {
	fixedStatus
	t *testing.T
}

func (r readinessOnly) Status(context.Context) (api.Status, error) {
	r.t.Error("the whole status was read")
	return r.status, nil
}

func TestReadyz_doesNotReadTheWholeStatus(t *testing.T) {
	single := api.Status{Writable: true, Peer: api.PeerStatus{Session: api.SessionNone}}
	h := pageServer(t, readinessOnly{fixedStatus{status: single}, t})
	for _, path := range []string{"/readyz", "/readyz?sync=true"} {
		if got := get(h, "GET", path); got.StatusCode != 200 {
			t.Errorf("%s: %d, want 200", path, got.StatusCode)
		}
	}
}

func TestHealthz_says_what_stands_still(t *testing.T) {
	var problem error
	h := validated(t, server.NewWithStubs(server.Config{Status: fixedStatus{}, Limits: jobs.DefaultLimits(), Alive: func() error { return problem }}))
	if got := get(h, "GET", "/healthz"); got.StatusCode != 200 {
		t.Errorf("/healthz of a node that works: %d", got.StatusCode)
	}
	problem = errors.New("its loop has stood still for 1m0s")
	got := get(h, "GET", "/healthz")
	if text := body(t, got); got.StatusCode != 503 || !strings.Contains(text, problem.Error()) {
		t.Errorf("/healthz of a node that stands still: %d %s", got.StatusCode, text)
	}
}
