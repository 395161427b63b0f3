package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// Guarantee: lost-disks.
func TestBlobs_failedJobSurvivesBothDisks(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	inputs := map[string]string{}
	for _, input := range []string{"small", fileSized("large")} {
		inputs[p.a.submit("x", input)] = input
		lease, _ := p.a.take("x", "")
		p.a.must(http.StatusOK, "DELETE", lease+"?final=true", nil)
	}
	for _, n := range p.nodes() {
		p.awaitRedundant()
		n.kill()
		n.wipe()
		n.up()
	}
	p.awaitRedundant()
	p.a.stop()
	for id, input := range inputs {
		p.b.must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil)
		if _, r := p.b.take("x", "lease=1h"); string(r.body) != input {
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
	sum := chain(output, 1)
	path := func(n *pairNode) string { return filepath.Join(n.dir, "content", sum[:2], sum) }
	damage := func(n *pairNode) error { return os.WriteFile(path(n), []byte("?"+output[1:]), 0o600) }
	remove := func(n *pairNode) error { return os.Remove(path(n)) }
	id := p.a.submitBoth("in")
	lease, _ := p.a.take("x", "")
	p.a.must(http.StatusOK, "PUT", lease, strings.NewReader(output))
	for n, fault := range map[*pairNode]func(*pairNode) error{p.a: remove, p.b: damage} {
		p.awaitRedundant()
		if err := fault(n); err != nil {
			t.Fatal(err)
		}
		poll(t, syncTimeout, "the output is repaired", func() string {
			if b, err := os.ReadFile(path(n)); string(b) != output {
				return fmt.Sprintf("node %s: %d bytes, %v", n.label, len(b), err)
			}
			return ""
		})
		if c := n.status().Content; c.Damaged != 1 || c.LostJobs != 0 {
			t.Errorf("node %s after the repair: %+v", n.label, c)
		}
	}
	p.awaitRedundant()
	p.b.stop() // so that node b repairs nothing in between
	for _, n := range p.nodes() {
		if err := damage(n); err != nil {
			t.Fatal(err)
		}
	}
	p.b.up()
	const reason = "its output was damaged on the disk of node"
	for _, n := range p.nodes() {
		n.awaitJob(id, "lost", func(j api.Job) bool { return j.Lost && strings.Contains(j.Error, reason) })
		if c := command(t, "status", "--check", "--node", n.url("")); c.code != 2 || !strings.Contains(c.out.String(), reason) {
			t.Errorf("status --check at node %s: exit code %d, %s", n.label, c.code, c.out.String())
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
					id := from.submitBoth(input)
					lease, _ := to.take("x", "worker=one")
					from.awaitJob(id, "leased", func(j api.Job) bool { return j.Worker == "one" })
					from.must(http.StatusOK, "DELETE", lease+"?final=true", nil)
					to.awaitJob(id, "failed", func(j api.Job) bool { return j.State == "failed" })
					to.must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil)
					lease, r := from.take("x", "worker=two")
					if string(r.body) != input {
						t.Errorf("input at node %s: %v", from.label, r)
					}
					to.awaitJob(id, "leased", func(j api.Job) bool { return j.Worker == "two" })
					to.must(http.StatusOK, "POST", lease, nil)
					outputs[id] = strings.ToUpper(input)
					to.must(http.StatusOK, "PUT", lease, strings.NewReader(outputs[id]))
				}
				id := from.submitBoth(fileSized("cancelled"))
				to.must(http.StatusOK, "DELETE", "/v1/jobs/"+id, nil)
				from.awaitJob(id, "cancelled", func(j api.Job) bool { return j.State == "cancelled" })
			}

			// The worker and the client of each build work with the node of the other.
			for _, n := range p.nodes() {
				program, kind := map[*pairNode]string{older: binary, newer: released}[n], "upper-"+n.label
				id := n.other().submit(kind, fileSized(kind))
				launch(t, "worker", program, "worker", "--node", n.url(""), "--cores", "1", "--kind", kind+"=tr a-z A-Z")
				outputs[id] = strings.ToUpper(fileSized(kind))
				n.awaitOutput(id, outputs[id])
				c := launch(t, "job output", program, "job", "output", "--node", n.url(""), id)
				if c.wait(downTimeout) != 0 || c.out.String() != outputs[id] {
					t.Errorf("job output at node %s: %s", n.label, c.log.String())
				}
			}

			// This build refills a new disk from the older node, with the input of a failed job.
			failed := older.submit("y", fileSized("failed"))
			lease, _ := older.take("y", "")
			older.must(http.StatusOK, "DELETE", lease+"?final=true", nil)
			for _, n := range []*pairNode{newer, older} {
				p.awaitRedundant()
				n.kill()
				n.wipe()
				n.up()
			}
			p.awaitRedundant()
			older.must(http.StatusOK, "POST", "/v1/jobs/"+failed+"/retry", nil)
			if _, r := newer.take("y", ""); string(r.body) != fileSized("failed") {
				t.Errorf("input after both disks were replaced: %v", r)
			}
			for _, n := range p.nodes() {
				for id, output := range outputs {
					n.awaitOutput(id, output)
				}
				if s := n.status(); s.Alarms+s.Peer.Compare.Alarms > 0 {
					t.Errorf("alarms at node %s: %+v", n.label, s.Peer.Compare)
				}
			}
		})
	}
}
