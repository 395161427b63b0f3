//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// Guarantee: lost-disks.
func TestBlobs_failedJobSurvivesBothDisks(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	inputs := map[string]string{}
	for _, input := range []string{"small", fileSized("large")} {
		inputs[p.a.Submit("x", input)] = input
		lease, _ := p.a.Take("x", "")
		p.a.Must(http.StatusOK, "DELETE", lease+"?final=true", nil)
	}
	for _, n := range p.nodes() {
		p.awaitRedundant()
		n.Kill()
		n.wipe()
		n.up()
	}
	p.awaitRedundant()
	p.a.Stop()
	for id, input := range inputs {
		p.b.Must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil)
		if _, r := p.b.Take("x", "lease=1h"); string(r.Body) != input {
			t.Errorf("input after the retry: %v", r)
		}
	}
}

// The test damages an output that no client reads: at each node in turn, and then at both.
//
// Guarantee: damaged-blobs.
func TestBlobs_unreadDamage(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0", "--compare-interval", "1s")
	output := fileSized("out")
	sum := harness.Chain(output, 1)
	path := func(n *pairNode) string { return filepath.Join(n.Dir, "content", sum[:2], sum) }
	damage := func(n *pairNode) error { return os.WriteFile(path(n), []byte("?"+output[1:]), 0o600) }
	remove := func(n *pairNode) error { return os.Remove(path(n)) }
	id := p.a.SubmitBoth("in")
	lease, _ := p.a.Take("x", "")
	p.a.Must(http.StatusOK, "PUT", lease, strings.NewReader(output))
	for n, fault := range map[*pairNode]func(*pairNode) error{p.a: remove, p.b: damage} {
		p.awaitRedundant()
		if err := fault(n); err != nil {
			t.Fatal(err)
		}
		harness.Poll(t, harness.SyncTimeout, "the output is repaired", func() string {
			if b, err := os.ReadFile(path(n)); string(b) != output {
				return fmt.Sprintf("node %s: %d bytes, %v", n.label, len(b), err)
			}
			return ""
		})
		if c := n.Status().Content; c.Damaged != 1 || c.LostJobs != 0 {
			t.Errorf("node %s after the repair: %+v", n.label, c)
		}
	}
	p.awaitRedundant()
	p.b.Stop() // so that node b repairs nothing in between
	for _, n := range p.nodes() {
		if err := damage(n); err != nil {
			t.Fatal(err)
		}
	}
	p.b.up()
	const reason = "its output was damaged on the disk of node"
	for _, n := range p.nodes() {
		n.AwaitJob(id, "lost", func(j api.Job) bool { return j.Lost && strings.Contains(j.Error, reason) })
		if c := harness.Command(t, "status", "--check", "--node", n.URL("")); c.Code != 2 || !strings.Contains(c.Out.String(), reason) {
			t.Errorf("status --check at node %s: exit code %d, %s", n.label, c.Code, c.Out.String())
		}
	}
}
