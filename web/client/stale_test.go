package client_test

import (
	"errors"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

type hostFunc = func(*http.Request, []byte) (int, any)

// staleNodes marks the responses of some hosts as stale, and records the requests.
type staleNodes struct {
	nodes
	stale []string

	recordMu sync.Mutex // guards the rest
	served   []string   // the host of each request that is not a probe
	probes   int
}

func (n *staleNodes) RoundTrip(r *http.Request) (*http.Response, error) {
	n.recordMu.Lock()
	if r.URL.Path == "/healthz" {
		n.probes++
	} else {
		n.served = append(n.served, r.URL.Host)
	}
	n.recordMu.Unlock()

	resp, err := n.nodes.RoundTrip(r)
	if err == nil && slices.Contains(n.stale, r.URL.Host) {
		resp.Header.Set(api.HeaderStale, "true")
	}
	return resp, err
}

func newStaleNodes(peer hostFunc, stale ...string) (*staleNodes, *client.Client) {
	n := &staleNodes{nodes: nodes{of: map[string]hostFunc{"a": validResponse, "b": peer}}, stale: stale}
	return n, &client.Client{URLs: []string{"a", "b"}, HTTP: &http.Client{Transport: n}}
}

func TestStaleNode_isLeftForAHealthyPeer(t *testing.T) {
	for name, want := range map[string][]string{
		"status":  {"a", "b"}, // the status is the node's own
		"enqueue": {"a", "b"},
		"consume": {"a", "b"},
		"cancel":  {"a", "b"},
		"get":     {"a", "b", "b"},
		"wait":    {"a", "b", "b"},
		"results": {"a", "b", "b"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, c := newStaleNodes(validResponse, "a")
				all := calls(t, c)
				all["get"] = func() error { _, err := c.Job(t.Context(), jobs.ID{1}, 0); return err }

				start := time.Now()
				if err := errors.Join(all[name](), all[name]()); err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(n.served, want) {
					t.Errorf("got requests at %v, want %v", n.served, want)
				}
				if took := time.Since(start); took > 41*time.Second {
					t.Errorf("two calls took %v, want no whole wait at the stale node", took)
				}
			})
		})
	}
}

func TestStaleNode_isKeptWithoutAHealthyPeer(t *testing.T) {
	badGateway := func(*http.Request, []byte) (int, any) { return http.StatusBadGateway, nil }
	for name, tc := range map[string]struct {
		peer  hostFunc
		stale []string
	}{
		"down":              {nil, []string{"a"}},
		"silent":            {silent, []string{"a"}},
		"down behind proxy": {badGateway, []string{"a"}},
		"stale":             {validResponse, []string{"a", "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, c := newStaleNodes(tc.peer, tc.stale...)
				start := time.Now()
				for range 100 {
					if _, err := c.Job(t.Context(), jobs.ID{1}, 0); err != nil {
						t.Fatal(err)
					}
				}
				if took := time.Since(start); took > time.Second {
					t.Errorf("100 calls took %v, want at most 1s", took)
				}

				if err := calls(t, c)["wait"](); err != nil {
					t.Fatal(err)
				}
				if len(n.served) != 101 || slices.Contains(n.served, "b") || n.probes > 20 {
					t.Errorf("got %d probes and requests at %v, want a few probes and 101 requests at a", n.probes, n.served)
				}
			})
		})
	}
}

// The node answers probes, as one with a stalled disk does.
func TestLongPoll_timesOutAfterItsOwnWait(t *testing.T) {
	stalled := func(r *http.Request, body []byte) (int, any) {
		if r.URL.Path == "/healthz" {
			return validResponse(r, body)
		}
		return silent(r, body)
	}
	noJob := func(*http.Request, []byte) (int, any) { return http.StatusNoContent, nil }

	for _, wait := range []time.Duration{time.Second, 5 * time.Second, jobs.MaxWait} {
		synctest.Test(t, func(t *testing.T) {
			n := &nodes{of: map[string]hostFunc{"a": stalled, "b": noJob}}
			c := &client.Client{URLs: []string{"a", "b"}, HTTP: &http.Client{Transport: n}}
			start := time.Now()
			_, err := c.Take(t.Context(), "k", client.WorkOptions{Wait: wait})
			if took, want := time.Since(start), wait+15*time.Second; err != nil || took != want {
				t.Errorf("Take() = %v after %v, want the peer's response after %v", err, took, want)
			}
		})
	}
}
