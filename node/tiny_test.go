package node

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/hash/hashchain"
	"workmanager/node/service/fleet"
)

func TestEnqueue_nodeWithEC2FleetComputesTinyJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, func(a, b *Config) {
			a.Workers, b.Workers = -1, 0
			for _, c := range []*Config{a, b} {
				c.Cluster, c.Fleet = "test", fleet.Config{Kind: fleet.EC2, MaxWorkers: 1, Types: []string{"c7a.large"}}
			}
		})
		send := func(n *testNode, request, body string) string {
			t.Helper()
			method, path, _ := strings.Cut(request, " ")
			req, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.Addr()+path, strings.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			if path == "/v1/queue" {
				req.Header.Set("Content-Type", "application/json")
			}
			resp, err := n.httpClient().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			if err != nil || resp.StatusCode >= 300 {
				t.Fatalf("%s: status %d, %v: %s", request, resp.StatusCode, err, text)
			}
			return string(text)
		}
		time.Sleep(time.Second)

		const computed, cached, queued = "the node computed", "was cached", "Waiting"
		jobID := regexp.MustCompile(`[0-9a-f-]{36}`)
		for _, c := range []struct {
			name                string
			at                  *testNode
			request, body, want string
		}{
			{"tiny", d.a, "PUT /enqueue?iterations=100000", "tiny", computed},
			{"repeated", d.a, "PUT /enqueue?iterations=100000", "tiny", cached},
			{"too long", d.a, "PUT /enqueue?iterations=100001", "long", queued},
			{"checkpoints", d.a, "PUT /enqueue?iterations=100000&checkpoints=2", "kept", queued},
			{"batch of one", d.a, "POST /v1/jobs/batch", `{"data":"line","iterations":1000}`, queued},
			{"--workers 0", d.b, "PUT /enqueue?iterations=1000", "none", queued},
		} {
			get := "GET /v1/jobs/" + jobID.FindString(send(c.at, c.request, c.body))
			for _, n := range []*testNode{d.a, d.b} {
				if got := send(n, get+"/explain", ""); !strings.Contains(got, c.want) {
					t.Errorf("%s: node %s explains %s, want %q", c.name, n.cfg.Name, got, c.want)
				}
			}
			if c.want == computed {
				want := fmt.Sprintf("%x", hashchain.Value([]byte(c.body), 100_000))
				if got := send(d.b, get, ""); !strings.Contains(got, want) {
					t.Errorf("%s: got %s, want the value %s", c.name, got, want)
				}
			}
		}

		for _, c := range []struct{ request, body, want string }{
			{"POST /v1/queue", `{"pause":true}`, `"queued"`},
			{"POST /v1/queue", `{"pause":false}`, `"completed"`},
			{"POST /v1/quarantine?do=add&worker=a", "", `"queued"`},
		} {
			send(d.a, c.request, c.body)
			id := jobID.FindString(send(d.a, "PUT /enqueue?iterations=1000", c.request+c.body))
			if got := send(d.a, "GET /v1/jobs/"+id, ""); !strings.Contains(got, c.want) {
				t.Errorf("after %s %s: got %s, want %s", c.request, c.body, got, c.want)
			}
		}
	})
}
