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
	"workmanager/node/e2e/harness"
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

// TestBlobs_pairWithTheFirstRelease runs program jobs through a pair of commit fdbaff2 and this
// build, with either as node a: each node accepts, leases, cancels and retries the other's jobs.
func TestBlobs_pairWithTheFirstRelease(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, "fdbaff2")
	for i, name := range []string{"a is older", "b is older"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := idlePair(t, "--workers", "0", "--compare-interval", "1s")
			older := p.nodes()[i]
			newer := older.other()
			older.binary = released
			p.a.up()
			p.b.up()
			outputs := map[string]string{}
			for _, from := range p.nodes() {
				p.awaitRedundant()
				to := from.other()
				for _, input := range []string{"small " + from.label, fileSized(from.label)} {
					id := from.SubmitBoth(input)
					lease, _ := to.Take("x", "worker=one")
					from.AwaitJob(id, "leased", func(j api.Job) bool { return j.Worker == "one" })
					from.Must(http.StatusOK, "DELETE", lease+"?final=true", nil)
					to.AwaitJob(id, "failed", func(j api.Job) bool { return j.State == "failed" })
					to.Must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil)
					lease, r := from.Take("x", "worker=two")
					if string(r.Body) != input {
						t.Errorf("input at node %s: %v", from.label, r)
					}
					to.AwaitJob(id, "leased", func(j api.Job) bool { return j.Worker == "two" })
					to.Must(http.StatusOK, "POST", lease, nil)
					outputs[id] = strings.ToUpper(input)
					to.Must(http.StatusOK, "PUT", lease, strings.NewReader(outputs[id]))
				}
				id := from.SubmitBoth(fileSized("cancelled"))
				to.Must(http.StatusOK, "DELETE", "/v1/jobs/"+id, nil)
				from.AwaitJob(id, "cancelled", func(j api.Job) bool { return j.State == "cancelled" })
			}

			// The worker and the client of each build work with the node of the other.
			for _, n := range p.nodes() {
				program, kind := map[*pairNode]string{older: harness.Binary, newer: released}[n], "upper-"+n.label
				id := n.other().Submit(kind, fileSized(kind))
				harness.Launch(t, "worker", program, "worker", "--node", n.URL(""), "--cores", "1", "--kind", kind+"=tr a-z A-Z")
				outputs[id] = strings.ToUpper(fileSized(kind))
				n.AwaitOutput(id, outputs[id])
				c := harness.Launch(t, "job output", program, "job", "output", "--node", n.URL(""), id)
				if c.Wait(harness.DownTimeout) != 0 || c.Out.String() != outputs[id] {
					t.Errorf("job output at node %s: %s", n.label, c.Log.String())
				}
			}

			// This build refills a new disk from the older node, with the input of a failed job.
			failed := older.Submit("y", fileSized("failed"))
			lease, _ := older.Take("y", "")
			older.Must(http.StatusOK, "DELETE", lease+"?final=true", nil)
			for _, n := range []*pairNode{newer, older} {
				p.awaitRedundant()
				n.Kill()
				n.wipe()
				n.up()
			}
			p.awaitRedundant()
			older.Must(http.StatusOK, "POST", "/v1/jobs/"+failed+"/retry", nil)
			if _, r := newer.Take("y", ""); string(r.Body) != fileSized("failed") {
				t.Errorf("input after both disks were replaced: %v", r)
			}
			for _, n := range p.nodes() {
				for id, output := range outputs {
					n.AwaitOutput(id, output)
				}
				if s := n.Status(); s.Alarms+s.Peer.Compare.Alarms > 0 {
					t.Errorf("alarms at node %s: %+v", n.label, s.Peer.Compare)
				}
			}
		})
	}
}
