//go:build linux

package e2e

import (
	"crypto/sha512"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

const balancerName = "queue.example.com"

// addBalancerName renews the certificates of both nodes, so that they are also valid for balancerName.
func addBalancerName(t *testing.T, keys, ipA, ipB string) {
	t.Helper()
	harness.Command(t, "init", "--out", keys, "--renew", "--node", "a="+ipA+","+balancerName, "--node", "b="+ipB+","+balancerName).MustSucceed()
}

// startBalancer starts HAProxy with the manual's configuration. Each request has its own connection,
// so consecutive requests reach different nodes.
func startBalancer(t *testing.T, keys, addrA, addrB string) *harness.Node {
	t.Helper()
	_, config, _ := strings.Cut(harness.ReadText(t, jobstest.Path("web/docs/pair.md")), "```haproxy\n")
	config, _, _ = strings.Cut(config, "```")
	front, file := jobstest.ReserveAddr(t), filepath.Join(t.TempDir(), "haproxy.cfg")
	config = strings.NewReplacer(":443", front, "10.0.0.1:5000", addrA, "10.0.0.2:5000", addrB, "/etc/haproxy", keys).Replace(config)
	if err := os.WriteFile(file, []byte("global\n  maxconn 100\n"+config), 0o600); err != nil {
		t.Fatal(err)
	}
	tlsConfig := harness.TLSConfig(t, keys)
	tlsConfig.ServerName = balancerName
	balancer := &harness.Node{Process: harness.Launch(t, "haproxy", "haproxy", "-db", "-f", file), Addr: front,
		HTTP: &http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig, DisableKeepAlives: true}}}
	harness.Poll(t, harness.UpTimeout, "HAProxy forwards", func() string {
		if !balancer.Running() {
			t.Fatalf("HAProxy exited: %s", balancer.Log.String())
		}
		return balancer.Answers("", "GET", "/readyz", 200)
	})
	return balancer
}

// TestDeploy_loadBalancer follows the manual's section with a real HAProxy.
//
// Guarantee: deployment.
func TestDeploy_loadBalancer(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "haproxy")
	keys := filepath.Join(t.TempDir(), "keys")
	token := harness.InitKeys(t, keys).Tokens["client"]
	addBalancerName(t, keys, "127.0.0.1", "127.0.0.1")
	nodes := startKeyedPair(t, keys, keys, func(string) []string { return nil })

	balancer := startBalancer(t, keys, nodes[0].Addr, nodes[1].Addr)
	do := func(want int, method, path, body string) harness.Reply {
		t.Helper()
		contentType := "application/octet-stream"
		if strings.HasPrefix(body, "{") {
			contentType = "application/json"
		}
		r, err := balancer.AskAt("https://"+balancer.Addr+path, method, strings.NewReader(body), "Authorization", "Bearer "+token, "Content-Type", contentType)
		if err != nil || r.Status != want {
			t.Fatalf("%s %s: %v, %v; want %d", method, path, r, err, want)
		}
		return r
	}
	var first, second api.Status
	harness.Decode(t, do(200, "GET", "/status", ""), &first)
	harness.Decode(t, do(200, "GET", "/status", ""), &second)
	if first.Node == second.Node {
		t.Fatalf("two requests in a row reached node %s", first.Node)
	}

	// useQueue uploads a file, submits a job that refers to the file, and cancels the job.
	useQueue := func(blob string) {
		sum := fmt.Sprintf("%x", sha512.Sum512([]byte(blob)))
		do(204, "PUT", "/v1/contents/"+sum, blob)
		var job api.Job
		harness.Decode(t, do(201, "POST", "/v1/jobs", `{"kind":"k","files":[{"path":"f","sha512":"`+sum+`"}]}`), &job)
		var action api.Action
		harness.Decode(t, do(200, "POST", "/v1/jobs/actions", `{"do":"cancel","ids":["`+job.ID+`"]}`), &action)
		harness.Poll(t, harness.UpTimeout, "the action ends", func() string {
			if harness.Decode(t, do(200, "GET", "/v1/actions/"+action.ID, ""), &action); !action.Ended || action.Changed != 1 {
				return fmt.Sprintf("%+v", action)
			}
			return ""
		})
		var submitted map[string]string
		harness.Decode(t, do(200, "PUT", "/enqueue?iterations=1", blob), &submitted)
		if harness.Decode(t, do(200, "GET", "/v1/jobs/"+submitted["Work ID"]+"?wait=50s", ""), &job); job.Value != sum {
			t.Errorf("value %s, want %s", job.Value, sum)
		}
	}
	useQueue(strings.Repeat("both nodes", 100_000))

	nodes[0].Kill()
	useQueue("one node")
	harness.Poll(t, harness.UpTimeout, "the health check notices", func() string {
		if log := balancer.Log.String(); !strings.Contains(log, "workmanager/a is DOWN") || strings.Contains(log, "workmanager/b is DOWN") {
			return log
		}
		return ""
	})
}

// notReady returns the reasons that /readyz lists, "" if there are none.
func notReady(n *harness.Node) string {
	r, err := n.AskTLS("GET", "/readyz", "", "")
	if err != nil || r.Status != http.StatusOK || strings.Contains(string(r.Body), "reasons") {
		return fmt.Sprint(r, err)
	}
	return ""
}
