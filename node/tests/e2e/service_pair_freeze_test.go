//go:build linux

package e2e

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// sendEarly sends a request without a body to a node that may be frozen, and returns a function that waits for the
// response. The node finds the request when it wakes.
func sendEarly(n *harness.Node, method, path string) (await func() *http.Response) {
	t := n.T
	t.Helper()
	conn, err := net.Dial("tcp", n.Addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	req, err := http.NewRequest(method, n.URL(path), nil)
	if err == nil {
		err = req.Write(conn)
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() *http.Response {
		t.Helper()
		_ = conn.SetReadDeadline(time.Now().Add(harness.SyncTimeout)) // the read fails too if the connection is closed
		res, err := http.ReadResponse(bufio.NewReader(conn), req)
		if err != nil {
			t.Fatalf("%s %s: %v", method, path, err)
		}
		_ = res.Body.Close()
		return res
	}
}

// A node that wakes from a freeze leases no job that its peer has completed meanwhile, and is ready only once it
// has its peer's new jobs.
//
// Guarantee: hung-nodes.
func TestPair_frozenNodeWakesBehind(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const freeze, completed, added = 8 * time.Second, 8, 600
	p := newPair(t, "--workers", "0")
	// The arbiter, a, leases without a call to its peer, so only its state can stop it.
	for round, frozen := range []*pairNode{p.b, p.a} {
		awake, kind := frozen.other(), fmt.Sprint("done", round)
		for i := range completed {
			awake.Submit(kind, fmt.Sprint(i))
		}
		p.equal()
		wasBehind := strings.Count(frozen.Log.String(), "is=behind")
		frozen.pauseProcess()
		wakeAt := time.Now().Add(freeze)
		awake.Local(harness.SyncTimeout)
		for range completed {
			lease, _ := awake.Take(kind, "lease=10m")
			awake.Must(http.StatusOK, "PUT", lease, strings.NewReader("output"))
		}
		for i := range added {
			awake.Submit(fmt.Sprint("new", round), fmt.Sprint(i))
		}
		harness.Pause(time.Until(wakeAt))
		var leases []func() *http.Response
		for range completed {
			leases = append(leases, sendEarly(frozen.Node, "POST", "/v1/work/"+kind))
		}
		frozen.resume()

		harness.Poll(t, harness.SyncTimeout, frozen.label+" is ready", func() string {
			if r, err := frozen.Ask("GET", "/readyz?sync=true", nil); err != nil || r.Status != http.StatusOK {
				return fmt.Sprint(r, err)
			}
			return ""
		})
		var list api.JobList
		harness.Decode(t, frozen.Must(http.StatusOK, "GET", fmt.Sprint("/v1/jobs?limit=1000&kind=new", round), nil), &list)
		if len(list.Jobs) != added {
			t.Errorf("%s is ready with %d of %d new jobs", frozen.label, len(list.Jobs), added)
		}
		for _, await := range leases {
			if res := await(); res.StatusCode != http.StatusNoContent && res.StatusCode != http.StatusServiceUnavailable {
				t.Errorf("%s answered a lease request with %s, job %q; all jobs were completed", frozen.label, res.Status, res.Header.Get(api.HeaderJob))
			}
		}
		if strings.Count(frozen.Log.String(), "is=behind") == wasBehind {
			t.Errorf("%s was never behind", frozen.label)
		}
	}
}
