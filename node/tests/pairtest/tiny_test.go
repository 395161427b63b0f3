package pairtest

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/hash/hashchain"
	"workmanager/node"
	"workmanager/node/service/fleet"
)

func TestEnqueue_nodeWithEC2FleetComputesTinyJobs(t *testing.T) {
	configure := func(a, b *node.Config) {
		a.Workers, b.Workers = -1, 0
		for _, c := range []*node.Config{a, b} {
			c.Cluster, c.Fleet = "test", fleet.Config{Kind: fleet.EC2, MaxWorkers: 1, Types: []string{"c7a.large"}}
		}
	}
	runGossipingPair(t, configure, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		send := func(n *virtualNode, request, body string) string {
			t.Helper()
			method, path, _ := strings.Cut(request, " ")
			resp, text := n.request(method, path, body)
			if resp.StatusCode >= 300 {
				t.Fatalf("%s: status %d: %s", request, resp.StatusCode, text)
			}
			return string(text)
		}
		time.Sleep(time.Second)

		const computed, cached, queued = "the node computed", "was cached", "Waiting"
		jobID := regexp.MustCompile(`[0-9a-f-]{36}`)
		for _, c := range []struct {
			name                string
			at                  *virtualNode
			request, body, want string
		}{
			{"tiny", a, "PUT /enqueue?iterations=100000", "tiny", computed},
			{"repeated", a, "PUT /enqueue?iterations=100000", "tiny", cached},
			{"too long", a, "PUT /enqueue?iterations=100001", "long", queued},
			{"checkpoints", a, "PUT /enqueue?iterations=100000&checkpoints=2", "kept", queued},
			{"batch of one", a, "POST /v1/jobs/batch", `{"data":"line","iterations":1000}`, queued},
			{"--workers 0", b, "PUT /enqueue?iterations=1000", "none", queued},
		} {
			get := "GET /v1/jobs/" + jobID.FindString(send(c.at, c.request, c.body))
			for _, n := range p.nodes() {
				if got := send(n, get+"/explain", ""); !strings.Contains(got, c.want) {
					t.Errorf("%s: node %s explains %s, want %q", c.name, n.cfg.Name, got, c.want)
				}
			}
			if c.want == computed {
				want := fmt.Sprintf("%x", hashchain.Value([]byte(c.body), 100_000))
				if got := send(b, get, ""); !strings.Contains(got, want) {
					t.Errorf("%s: got %s, want the value %s", c.name, got, want)
				}
			}
		}

		for _, c := range []struct{ request, body, want string }{
			{"POST /v1/queue", `{"pause":true}`, `"queued"`},
			{"POST /v1/queue", `{"pause":false}`, `"completed"`},
			{"POST /v1/quarantine?do=add&worker=a", "", `"queued"`},
		} {
			send(a, c.request, c.body)
			id := jobID.FindString(send(a, "PUT /enqueue?iterations=1000", c.request+c.body))
			if got := send(a, "GET /v1/jobs/"+id, ""); !strings.Contains(got, c.want) {
				t.Errorf("after %s %s: got %s, want %s", c.request, c.body, got, c.want)
			}
		}
	})
}
