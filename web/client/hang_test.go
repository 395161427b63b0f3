package client_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

// after delays the responses of f by d, including those to health probes.
func after(d time.Duration, f func(*http.Request, []byte) (int, any)) func(*http.Request, []byte) (int, any) {
	return func(r *http.Request, body []byte) (int, any) {
		select {
		case <-r.Context().Done():
		case <-time.After(d):
		}
		return f(r, body)
	}
}

// validResponse returns a valid response for each route; a long poll first waits until its end.
func validResponse(r *http.Request, _ []byte) (int, any) {
	if wait, err := time.ParseDuration(r.URL.Query().Get("wait")); err == nil {
		select {
		case <-r.Context().Done():
		case <-time.After(wait):
		}
	}
	switch {
	case r.URL.Path == "/pullCompleted":
		return 200, []api.PulledResult{{ID: testID, Value: testValue}}
	case strings.HasPrefix(r.URL.Path, "/v1/jobs/"):
		return 200, api.Job{ID: testID, State: "queued"}
	case r.URL.Path == "/enqueue":
		return 200, api.WorkID{ID: testID}
	}
	return 200, struct{}{}
}

// calls returns one call of each sort that a client makes.
func calls(t *testing.T, c *client.Client) map[string]func() error {
	id, err := jobs.ParseID(testID)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	return map[string]func() error{
		"status":  func() error { _, err := c.Status(ctx); return err },
		"enqueue": func() error { _, err := enqueue(t, c, "hello"); return err },
		"consume": func() error { _, err := c.Consume(ctx, 5, ""); return err },
		"cancel":  func() error { _, err := c.Cancel(ctx, id, false, ""); return err },
		"wait":    func() error { _, err := c.Job(ctx, id, 5*time.Second); return err },
		"results": func() error { _, err := c.Results(ctx, jobs.ResultsQuery{Wait: 20 * time.Second}); return err },
	}
}

// A frozen node accepts requests but never responds.
func TestHungNode_failsOver(t *testing.T) {
	for name := range calls(t, nil) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &nodes{of: map[string]func(*http.Request, []byte) (int, any){"a": silent, "b": validResponse}}
				c := &client.Client{URLs: []string{"a", "b"}, HTTP: &http.Client{Transport: n}}
				own := map[string]time.Duration{"wait": 5 * time.Second, "results": 20 * time.Second}[name]
				for i, most := range []time.Duration{time.Second, 0} { // the second call starts at the healthy node
					from := time.Now()
					if err := calls(t, c)[name](); err != nil {
						t.Fatal(err)
					}
					if took := time.Since(from) - own; took > most {
						t.Errorf("call %d was delayed by %v, want at most %v", i, took, most)
					}
				}
			})
		})
	}
}

func TestHungNode_failsOverDuringLongPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &nodes{of: map[string]func(*http.Request, []byte) (int, any){"a": validResponse, "b": validResponse}}
		c := &client.Client{URLs: []string{"a", "b"}, HTTP: &http.Client{Transport: n}}
		time.AfterFunc(7*time.Second, func() { n.set("a", silent) })
		n.set("a", func(r *http.Request, body []byte) (int, any) {
			if r.URL.Query().Has("wait") {
				return silent(r, body)
			}
			return validResponse(r, body)
		})
		from := time.Now()
		if err := calls(t, c)["results"](); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(from) - 20*time.Second; took < 7*time.Second || took > 13*time.Second {
			t.Errorf("failed over after %v, want soon after 7 s", took)
		}
	})
}

// A request stays at its node if the node responds to probes, or if no other node does.
func TestSlowNode_keepsRequest(t *testing.T) {
	for name, of := range map[string]map[string]func(*http.Request, []byte) (int, any){
		"much to do": {"b": validResponse, "a": func(r *http.Request, body []byte) (int, any) {
			if r.URL.Path == "/healthz" {
				return validResponse(r, body)
			}
			return after(9*time.Second, validResponse)(r, body)
		}},
		"a slow line":    {"a": after(time.Second, validResponse), "b": after(900*time.Millisecond, validResponse)},
		"a dead other":   {"a": after(9*time.Second, validResponse)},
		"a silent other": {"a": after(9*time.Second, validResponse), "b": silent},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var asked []string
				n := &nodes{of: map[string]func(*http.Request, []byte) (int, any){}}
				for host, f := range of {
					n.of[host] = func(r *http.Request, body []byte) (int, any) {
						if r.URL.Path != "/healthz" {
							asked = append(asked, host)
						}
						return f(r, body)
					}
				}
				c := &client.Client{URLs: []string{"a", "b"}, HTTP: &http.Client{Transport: n}}
				if _, err := c.Consume(t.Context(), 5, ""); err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(asked, []string{"a"}) {
					t.Errorf("asked %v, want a alone", asked)
				}
			})
		})
	}
}

// The first node hangs, from the start or later. The worker gets jobs from the other node,
// also after its first credential has expired.
func TestEnrol_failsOverFromHungNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		given := 0
		node := func(boot byte) func(r *http.Request, body []byte) (int, any) {
			leases := leaser(boot)
			return func(r *http.Request, body []byte) (int, any) {
				switch r.URL.Path {
				case "/worker/enrol":
					given++
					return 200, api.EnrolResponse{Name: "w1", Credential: fmt.Sprint("wmc_", given), TTLSeconds: 60}
				case "/healthz":
					return 200, struct{}{}
				}
				if want := fmt.Sprint("Bearer wmc_", given); r.Header.Get("Authorization") != want {
					t.Errorf("Authorization = %q, want %q", r.Header.Get("Authorization"), want)
				}
				return leases(r, body)
			}
		}
		n := &nodes{of: map[string]func(*http.Request, []byte) (int, any){"a": silent, "b": node(2)}}
		c := &client.Client{URLs: []string{"https://a", "https://b"}, HTTP: &http.Client{Transport: n}, Worker: "w1", Token: "wm_worker_x_y"}
		defer c.Close()
		works := func(when string, most time.Duration) {
			t.Helper()
			from := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if l, err := c.Lease(ctx, someWorker, jobs.Capacity{Jobs: 1, Iterations: 1, Wait: 10 * time.Second}); err != nil || len(l) != 1 {
				t.Errorf("%s: Lease = %v, %v", when, l, err)
			}
			if took := time.Since(from); took > most {
				t.Errorf("%s: Lease took %v, want at most %v", when, took, most)
			}
		}
		works("started while a hangs", 2*time.Second)
		n.set("a", node(1))
		n.set("b", silent)
		time.Sleep(5 * time.Second)
		works("b hangs instead", 2*time.Second)
		for range 40 { // past the end of several credentials
			time.Sleep(5 * time.Second)
			works("later", 2*time.Second)
		}
		if given < 6 {
			t.Errorf("%d credentials in 200 s, want one each 30 s", given)
		}

		// While both nodes hang, calls use the valid credential without waiting for a new one.
		time.Sleep(31 * time.Second)
		old := given
		busy := leaser(1)
		n.set("a", func(r *http.Request, body []byte) (int, any) {
			switch r.URL.Path {
			case "/worker/enrol":
				return silent(r, body)
			case "/healthz":
				return 200, struct{}{}
			}
			if got, want := r.Header.Get("Authorization"), fmt.Sprint("Bearer wmc_", old); got != want {
				t.Errorf("Authorization = %q, want %q", got, want)
			}
			return busy(r, body)
		})
		works("while no node enrols", time.Second)
	})
}
