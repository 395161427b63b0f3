//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// besideLastRelease starts a pair whose node b runs the last release.
func besideLastRelease(t *testing.T, flags ...string) *pair {
	t.Helper()
	tier.Long(t)
	t.Parallel()
	p := idlePair(t, append([]string{"--workers", "0"}, flags...)...)
	p.b.binary = buildCommit(t, lastRelease)
	p.a.up()
	p.b.up()
	p.awaitRedundant()
	return p
}

// leave stops the node, and waits until its peer is alone.
func (s *pairNode) leave() {
	s.p.awaitRedundant()
	s.Stop()
	harness.Poll(s.T, harness.SyncTimeout, "the peer is alone", func() string {
		return strings.TrimPrefix(s.other().Status().State, api.NodeAlone)
	})
}

// awaitStatus waits until a GET of path has the given status.
func (s *pairNode) awaitStatus(status int, path string) {
	s.T.Helper()
	harness.Poll(s.T, harness.SyncTimeout, fmt.Sprint(path, " has the status ", status), func() string {
		if r, err := s.Ask("GET", path, nil); err != nil || r.Status != status {
			return fmt.Sprint(r, err)
		}
		return ""
	})
}

// consumeAll returns the response to a consuming pull.
func (s *pairNode) consumeAll() string {
	s.T.Helper()
	return string(s.Must(http.StatusOK, "POST", "/pullCompleted?consume=true&top=1000", nil).Body)
}

// Guarantee: restarts.
func TestUpgrade_nodeWaitsForTheLastReleaseAfterAHandover(t *testing.T) {
	p := besideLastRelease(t)
	id := p.a.SubmitBoth("pay")
	p.a.leave()
	lease, _ := p.b.Take("x", "")
	p.b.Must(http.StatusOK, "PUT", lease, strings.NewReader("paid"))
	p.b.Stop()

	p.a.up()
	mark := filepath.Join(p.a.Dir, "handed-over")
	harness.Poll(t, harness.SyncTimeout, "status names the mark", func() string {
		if c := harness.Command(t, "status", "-o", "table", "--node", p.a.URL("")); !strings.Contains(c.Log.String(), mark) {
			return c.Log.String()
		}
		return ""
	})
	p.a.Must(http.StatusServiceUnavailable, "POST", "/v1/work/x", nil)
	p.a.Must(http.StatusOK, "GET", "/readyz", nil)
	p.a.Submit("other", "in")

	p.b.up()
	p.equal()
	p.a.AwaitOutput(id, "paid")
}

// Guarantee: wrong-values.
func TestUpgrade_quarantineHoldsBackTheResultsOfTheLastRelease(t *testing.T) {
	p := besideLastRelease(t)
	id := p.b.Enqueue("data", 1)
	p.b.Must(http.StatusOK, "POST", "/v1/quarantine?do=add&worker=liar", nil)
	p.b.leave()
	if got := p.a.consumeAll(); strings.Contains(got, id) {
		t.Errorf("node a has delivered a result of its absent peer: %s", got)
	}

	p.b.up()
	p.awaitRedundant()
	if got := p.a.consumeAll(); !strings.Contains(got, id) {
		t.Errorf("got the results %s, want %s", got, id)
	}
	p.equal()
}

// Guarantee: full-disks.
func TestUpgrade_lastReleaseKeepsWhatItsPeerSparesFromEarlyDeletion(t *testing.T) {
	p := besideLastRelease(t, "--min-retention", "1s")
	consumed := p.b.Enqueue("consumed", 1)
	p.b.consumeAll()
	spared := []string{failJob(p.b.Node), p.b.Enqueue("unconsumed", 1)}
	for range 20 { // so that each sort stays below a tenth
		p.b.Submit("open", "in")
	}
	p.a.leave()
	p.a.up("--max-store-bytes", "20")

	p.b.awaitStatus(http.StatusNotFound, "/v1/jobs/"+consumed)
	later := p.b.Submit("later", "in")
	p.b.Cancel(later)
	for _, n := range p.nodes() {
		n.awaitStatus(http.StatusNotFound, "/v1/jobs/"+later)
		for _, id := range spared {
			n.Job(id)
		}
	}
	p.equal()
}

func TestUpgrade_clientsChangeALimitBesideTheLastRelease(t *testing.T) {
	p := besideLastRelease(t)
	harness.Need(t, false, "python3", "node")
	nodes := []string{p.b.URL(""), p.a.URL("")} // the last release comes first

	c := &client.Client{URLs: nodes}
	defer c.Close()
	jobstest.Must(c.UpdateLimit(t.Context(), "k", client.LimitUpdate{Concurrency: new(2)}))
	for _, command := range [][]string{
		{"python3", "-B", "-c", `import workmanager; workmanager.Client().set_limit("k", rate="5/1s")`},
		{"node", "--input-type=module", "-e", `import { Client } from "./workmanager.mjs"; await new Client().setLimit("k", { fair: true });`},
	} {
		cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
		cmd.Dir = jobstest.Path("web/clients")
		cmd.Env = append(os.Environ(), "WORKMANAGER_NODE="+strings.Join(nodes, ","))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command[0], err, out)
		}
	}

	p.equal()
	for _, n := range p.nodes() {
		var got api.KindLimit
		harness.Decode(t, n.Must(http.StatusOK, "GET", "/v1/kinds/k/limit", nil), &got)
		if want := (api.KindLimit{Concurrency: 2, Rate: "5/1s", Fair: true}); got != want {
			t.Errorf("node %s has the limit %+v, want %+v", n.label, got, want)
		}
	}
}

func TestUpgrade_stoppedAttemptOutlastsALeaseByTheLastRelease(t *testing.T) {
	p := besideLastRelease(t)
	id := p.a.Submit("k", "in")
	for _, n := range []*pairNode{p.a, p.b} {
		lease, _ := n.Take("k", "")
		n.Must(http.StatusOK, "DELETE", lease+"?back=true&retry_after=1ms", nil, api.HeaderStopped, "1")
		p.equal()
	}
	lease, _ := p.b.Take("k", "")
	p.b.Must(http.StatusOK, "PUT", lease, strings.NewReader("out"))

	if j := p.a.AwaitOutput(id, "out"); len(j.Stopped) != 2 || len(j.Tries) != 1 {
		t.Errorf("the stopped attempts are %+v, and the tries %+v; want two and one", j.Stopped, j.Tries)
	}
}

func TestUpgrade_changedDefaultTimeoutBesideTheLastRelease(t *testing.T) {
	p := besideLastRelease(t)
	setDefault := func(seconds int) {
		p.a.Must(http.StatusOK, "PUT", "/v1/kinds/k/limit", strings.NewReader(fmt.Sprintf(`{"default_timeout":%d}`, seconds)), "Content-Type", "application/json")
		p.equal()
	}

	for _, c := range []struct {
		name              string
		submitAt, leaseAt *pairNode
	}{
		{"leased by the last release", p.a, p.b},
		{"stored by the last release", p.b, p.a},
	} {
		setDefault(600)
		c.submitAt.Submit("k", c.name)
		setDefault(900)

		lease, _ := c.leaseAt.Take("k", "")
		p.equal()
		for _, n := range p.nodes() {
			var leased api.LeasedJob
			harness.Decode(t, n.Must(http.StatusOK, "GET", lease, nil), &leased)
			if got := leased.Needs.Timeout; got != 900 {
				t.Errorf("%s: node %s shows a timeout of %v s, want 900", c.name, n.label, got)
			}
		}
		c.leaseAt.other().Must(http.StatusOK, "PUT", lease, strings.NewReader("done"))
		p.equal()
	}
}
