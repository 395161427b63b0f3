//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// currentDrivers returns a driver for the Python client, and one for the JavaScript client.
func currentDrivers(t *testing.T, env ...string) []driver {
	var drivers []driver
	for extension := range interpreters {
		library := harness.ReadText(t, jobstest.Path("web/clients/workmanager"+extension))
		drivers = append(drivers, newDriver(t, "driver"+extension, library).with(env...))
	}
	return drivers
}

// startReaders starts each way to wait for a job of the kind "x". Each process prints "completed" at the job's end,
// provided that this is the job's output.
func startReaders(d driver, id string) []*harness.Process {
	return []*harness.Process{d.start("output", id, "600"), d.start("poll", id), d.start("follow", "x")}
}

// Guarantee: hung-nodes.
func TestClients_leaveAStaleNode(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	onlyA := "WORKMANAGER_NODE=" + p.a.URL("")
	drivers := currentDrivers(t, p.nodeVariable())

	drivers[0].with("WORKMANAGER_NODE="+p.b.URL("")).start("work", "x", "0")
	id, finish := drivers[0].submitAwaiting("completed")
	p.a.AwaitJob(id, "leased", func(j api.Job) bool { return j.State == "leased" })

	var leaving, staying []*harness.Process
	for _, d := range drivers {
		leaving = append(leaving, startReaders(d, id)...)
		staying = append(staying, startReaders(d.with(onlyA), id)...)
	}

	moveBack := moveDatabase(t, p.a)
	finish()
	for _, reader := range leaving {
		reader.AwaitText("completed")
		reader.AwaitText("switched to " + p.b.URL(""))
	}

	// A process that asks only once gets the peer's answer too.
	for _, d := range drivers {
		for _, args := range [][]string{{"get", id}, {"output", id, "0.1"}, {"ended", "x", ""}} {
			if got := d.run(args...); !strings.Contains(got, "completed") {
				t.Errorf("%v %v printed %q, want the completed job", d.argv, args, got)
			}
		}
	}

	// The stale answer stands if there is no other.
	for _, d := range drivers {
		if got := d.with(onlyA+",http://"+jobstest.ReserveAddr(t)).run("get", id); got != "leased\n" {
			t.Errorf("%v printed %q without a peer, want the stale state", d.argv, got)
		}
	}

	// Released clients, and those with one address, wait for the repair.
	moveBack()
	for _, reader := range staying {
		reader.AwaitText("completed")
	}
}

func TestClients_staleNodeIsNotPreferredAgain(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for _, d := range currentDrivers(t) {
		var mu sync.Mutex // guards requests
		var requests []string
		serve := func(node string) string {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				requests = append(requests, node+r.URL.Path)

				state := "leased"
				switch {
				case node == "a":
					w.Header().Set("Workmanager-Stale", "true")
				case len(requests) > 5:
					state = "completed"
				case r.URL.Path != "/healthz":
					w.WriteHeader(http.StatusServiceUnavailable)
				}
				fmt.Fprintf(w, `{"state": %q}`, state)
			}))
			t.Cleanup(server.Close)
			return server.URL
		}
		d.with("WORKMANAGER_NODE="+serve("a")+","+serve("b")).run("poll", "1")

		want := []string{
			"a/v1/jobs/1", "b/healthz", "b/v1/jobs/1", // b fails, so a's answer stands
			"b/v1/jobs/1", "a/v1/jobs/1",
			"b/v1/jobs/1",
		}
		mu.Lock()
		if !slices.Equal(requests, want) {
			t.Errorf("%v sent %q, want %q", d.argv, requests, want)
		}
		mu.Unlock()
	}
}

// Only this client cannot reach b, so a stays stale.
func TestClients_returnToAStaleNodeFromOneThatDoesNotRespond(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for _, d := range currentDrivers(t) {
		var atStale, atBroken atomic.Int64
		stale := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			state := "leased"
			if atStale.Add(1) >= 4 {
				state = "completed"
			}
			w.Header().Set("Workmanager-Stale", "true")
			fmt.Fprintf(w, `{"state": %q}`, state)
		}))
		defer stale.Close()
		broken := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/healthz" {
				atBroken.Add(1)
			}
			panic(http.ErrAbortHandler)
		}))
		defer broken.Close()

		d.with("WORKMANAGER_NODE="+broken.URL+","+stale.URL).run("poll", "1")
		if got := atBroken.Load(); got != 1 {
			t.Errorf("%v: got %d requests at the node that does not respond, want 1", d.argv, got)
		}
	}
}

func TestClients_repeatOnlyWhatThePeerMayServe(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const repeated = 13
	type testCase struct {
		name            string
		driver          driver
		status          int
		mark            string
		size, addresses int
		want            int64
	}

	for extension := range interpreters {
		current := newDriver(t, "driver"+extension, harness.ReadText(t, jobstest.Path("web/clients/workmanager"+extension)))
		cases := []testCase{
			{"a stale node", current, 503, api.HeaderStale, 1, 1, repeated},
			{"a full node with a peer", current, 507, api.HeaderPeerInSync, 1, 1, repeated},
			{"a stopping node with a peer", current, 503, api.HeaderPeerInSync, 1, 1, repeated},
			{"a busy node", current, 503, "Unknown", 1, 1, 1},
			{"a lone full node", current, 507, "Unknown", 1, 1, 1},
			{"a large request", current, 507, api.HeaderPeerInSync, 1 << 20, 1, 1},
			{"two addresses", current, 507, api.HeaderPeerInSync, 1, 2, 2},
		}

		for _, c := range cases {
			var requests atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "/healthz") { // a client probes while a response is slow
					return
				}

				requests.Add(1)
				_, _ = io.Copy(io.Discard, r.Body)
				w.Header().Set(c.mark, "true")
				w.Header().Set("Retry-After", "60") // longer than a call retries
				w.WriteHeader(c.status)
				fmt.Fprint(w, `{"code": "refused", "detail": "the reason"}`)
			}))
			urls := []string{server.URL + "/a", server.URL + "/b"}[:c.addresses]
			input := inputFile(t, "input", strings.Repeat("x", c.size))

			c.driver.with("WORKMANAGER_NODE="+strings.Join(urls, ",")).mustFail("the reason", "submit", "x", input, "{}")
			server.Close()
			if got := requests.Load(); got != c.want {
				t.Errorf("%s, %s: got %d requests, want %d", extension, c.name, got, c.want)
			}
		}
	}
}
