//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// Node a accepts a job, but learns of its end only after three polls.
func TestClients_waitAtThePeerOfANodeThatIsCatchingUp(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for extension := range interpreters {
		current := newDriver(t, "driver"+extension, harness.ReadText(t, jobstest.Path("web/clients/workmanager"+extension)))
		for _, c := range []struct {
			name      string
			driver    driver
			addresses int
			want      string // the node that serves the outputs
		}{
			{"two addresses", current, 2, "b"},
			{"one address", current, 1, "a"},
		} {
			var polls atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				node, path := r.URL.Path[1:2], r.URL.Path[2:]
				state := "completed"
				if node == "a" {
					w.Header().Set(api.HeaderStale, "catching-up")
					if r.Method == http.MethodPost || path == "/v1/jobs/1" && polls.Add(1) <= 3 {
						state = "queued"
					}
				}

				if strings.HasSuffix(path, "/output") {
					fmt.Fprint(w, node)
					return
				}
				fmt.Fprintf(w, `{"id": "1", "state": %q}`, state)
			}))
			urls := []string{server.URL + "/a", server.URL + "/b"}[:c.addresses]

			p := c.driver.with("WORKMANAGER_NODE="+strings.Join(urls, ",")).start("values", "x")
			p.MustSucceed()
			server.Close()
			if got := p.Out.String(); got != strings.Repeat(c.want+"\n", 3) || c.want == "b" && polls.Load() > 0 {
				t.Errorf("%s, %s: got the outputs %q and %d polls at a, want a wait at %s", extension, c.name, got, polls.Load(), c.want)
			}
			if log := p.Log.String(); strings.Contains(log, server.URL) {
				t.Errorf("%s, %s: got a warning: %s", extension, c.name, log)
			}
		}
	}
}
