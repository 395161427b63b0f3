//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// awaitRedundant waits until the pair would survive the loss of either disk.
func (p *pair) awaitRedundant() {
	p.t.Helper()
	p.inStep()
	harness.Poll(p.t, convergeTimeout, "all is on two disks", func() string {
		for _, n := range p.nodes() {
			if s := n.Status().Peer; !s.InStep || s.Arriving+s.UnderReplicated > 0 {
				return fmt.Sprintf("node %s: %+v", n.label, s)
			}
		}
		return ""
	})
}

// A lease, its reports and its attempts are valid at either node, even after the granting node has
// lost its disk. The empty node then receives all of them again.
//
// Guarantee: lost-disks.
func TestBlobs_leaseSurvivesDiskLoss(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	id := p.a.SubmitBoth(fileSized("in"))
	first, _ := p.a.Take("x", "worker=one")
	p.b.Must(http.StatusNoContent, "POST", "/v1/work/x", nil)
	p.b.AwaitJob(id, "leased", func(j api.Job) bool { return j.Worker == "one" })
	p.b.Must(http.StatusOK, "DELETE", first+"?final=true", strings.NewReader("out of luck"))
	p.a.AwaitJob(id, "failed", func(j api.Job) bool { return j.State == "failed" && len(j.Tries) == 1 })
	if r := p.a.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"/stderr", nil); string(r.Body) != "out of luck" {
		t.Errorf("stderr at the other node: %v", r)
	}
	p.awaitRedundant()
	p.a.Kill()
	p.a.wipe()
	p.a.up()
	p.awaitRedundant()
	p.a.Must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil) // node a has to fetch the input
	second, r := p.a.Take("x", "worker=two")
	if string(r.Body) != fileSized("in") {
		t.Errorf("the input after the retry: %v", r)
	}
	p.b.AwaitJob(id, "leased", func(j api.Job) bool { return j.Worker == "two" })
	p.b.Must(http.StatusOK, "POST", second, nil)
	p.a.Kill()
	p.a.wipe()
	p.b.Must(http.StatusOK, "PUT", second, strings.NewReader(fileSized("out")))
	p.a.up()
	p.awaitRedundant()
	for _, n := range p.nodes() {
		if j := n.AwaitOutput(id, fileSized("out")); len(j.Tries) != 2 {
			t.Errorf("node %s knows the tries %+v, want 2", n.label, j.Tries)
		}
		awaitBlobs(n.Node, fileSized("out"))
	}
	p.a.Must(http.StatusOK, "DELETE", "/v1/jobs/"+id+"?purge=true", nil)
	awaitBlobs(p.a.Node)
	awaitBlobs(p.b.Node)
}

// Workers at both nodes of a synchronized pair lease each job once.
func TestBlobs_pairLeasesEachJobOnce(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	for try := range 5 {
		if leaseAtBothNodes(t, p, fmt.Sprint("x", try)) {
			return
		}
	}
	t.Fatal("the nodes lost each other in every try")
}

// leaseAtBothNodes checks that each job of a new kind is leased once. It checks nothing and
// returns false if the nodes lost each other meanwhile, as they may on a busy machine.
func leaseAtBothNodes(t *testing.T, p *pair, kind string) bool {
	const count = 40
	for i := range count {
		p.nodes()[i%2].Submit(kind, fmt.Sprint(i))
	}
	p.awaitRedundant()
	since := func() string { return fmt.Sprint(p.a.Status().Peer.Since, p.b.Status().Peer.Since) }
	before := since()
	got := make(chan string, 2*count)
	var workers sync.WaitGroup
	for i := range 8 {
		workers.Go(func() {
			for len(got) < count {
				r, err := p.nodes()[i%2].Ask("POST", "/v1/work/"+kind+"?lease=1h&wait=0.1", nil)
				if err != nil || r.Status/100 != 2 {
					t.Error(r, err)
					return
				}
				if r.Status == http.StatusOK {
					got <- string(r.Body)
				}
			}
		})
	}
	workers.Wait()
	close(got)
	if since() != before {
		return false
	}
	seen := map[string]bool{}
	for input := range got {
		if seen[input] {
			t.Errorf("job %s was leased twice", input)
		}
		seen[input] = true
	}
	return true
}

// Clients and operators are told when a node has no space for blobs, and the blobs arrive once it
// has.
//
// Guarantee: full-disks.
func TestBlobs_fullPeerCatchesUp(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	canMount(t)
	ns, mnt := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", mnt); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	p := idlePair(t, "--workers", "0")
	p.b.Dir, p.b.prefix = filepath.Join(mnt, "b"), ns.enter()
	p.a.up()
	p.b.up()
	p.awaitRedundant()
	large := func(name string) string { return name + strings.Repeat("x", 17<<20) }
	if r := p.a.Must(http.StatusInsufficientStorage, "PUT", "/v1/run/x?wait=0", strings.NewReader(large("in"))); !strings.Contains(string(r.Body), "at node b") {
		t.Errorf("the refusal does not name the fuller node: %v", r)
	}
	done := p.a.SubmitBoth(fileSized("in"))
	lease, _ := p.a.Take("x", "")
	if r := p.a.Must(http.StatusOK, "PUT", lease, strings.NewReader(large("out"))); r.Header.Get(api.HeaderDurability) != "local" {
		t.Errorf("an output that is on one disk is answered %v", r.Header)
	}
	p.b.Stop() // a peer that is down imposes no limit
	harness.Poll(t, harness.SyncTimeout, "node b is missed", func() string { return strings.TrimPrefix(p.a.Session(), "down") })
	open, cancelled := p.a.Submit("y", large("in")), p.a.Submit("y", large("in"))
	p.b.up()
	p.inStep()
	for id, what := range map[string]string{done: "the output (17,825,795 bytes)", open: "the input (", cancelled: "the input ("} {
		harness.Poll(t, harness.SyncTimeout, "explain names the content", func() string {
			if r := p.b.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"/explain", nil); !strings.Contains(string(r.Body), what) || !strings.Contains(string(r.Body), "no room") {
				return r.String()
			}
			return ""
		})
		if j := p.b.Job(id); !j.Arriving || j.ArrivingFrom != "a" || j.FinishedAt != nil || p.a.Job(id).Replicated {
			t.Errorf("at node b %+v, at node a %+v", j, p.a.Job(id))
		}
	}
	p.b.Must(http.StatusNoContent, "POST", "/v1/work/y", nil)
	if r := p.b.Must(http.StatusOK, "GET", "/v1/jobs/"+done+"/output", nil); string(r.Body) != large("out") {
		t.Errorf("the output from the peer has %d bytes", len(r.Body))
	}
	if r := p.b.Must(http.StatusPartialContent, "GET", "/v1/jobs/"+done+"/output", nil, "Range", "bytes=1-4"); string(r.Body) != "utxx" {
		t.Errorf("a range of it: %v", r)
	}
	p.b.Must(http.StatusOK, "DELETE", "/v1/jobs/"+cancelled, nil)
	p.a.AwaitJob(cancelled, "cancelled", func(j api.Job) bool { return j.State == "cancelled" })
	p.a.Both(harness.SyncTimeout) // hash jobs are not affected
	p.a.SubmitBoth("no file")
	for _, n := range p.nodes() {
		if c := harness.Command(t, "status", "--check", "--node", n.URL("")); c.Code == 0 || n.Status().Peer.InStep {
			t.Errorf("node %s is content with outputs on one disk: %s", n.label, c.Log.String())
		}
	}
	p.a.Stop()
	p.b.Must(http.StatusServiceUnavailable, "GET", "/v1/jobs/"+done+"/output", nil)
	p.a.up()
	if err := ns.run("mount", "-o", "remount,size=200m", mnt); err != nil {
		t.Fatal(err)
	}
	p.awaitRedundant()
	p.a.Kill()
	p.b.AwaitOutput(done, large("out"))
	if _, r := p.b.Take("y", ""); string(r.Body) != large("in") {
		t.Errorf("the input has %d bytes", len(r.Body))
	}
}

// A file that does not match its hash is never served, and is replaced by the peer's copy. Without
// a copy the job is lost until it is submitted again.
//
// Guarantee: damaged-blobs.
func TestBlobs_damagedFileIsNeverServed(t *testing.T) {
	t.Parallel()
	p := newPair(t, "--workers", "0")
	damage := func(n *pairNode, content string) {
		sum := harness.Chain(content, 1)
		if err := os.WriteFile(filepath.Join(n.Dir, "content", sum[:2], sum), []byte("?"+content[1:]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	id := p.a.SubmitBoth("in")
	lease, _ := p.a.Take("x", "")
	p.a.Must(http.StatusOK, "PUT", lease, strings.NewReader(fileSized("out")))
	p.awaitRedundant()
	damage(p.a, fileSized("out"))
	p.a.AwaitOutput(id, fileSized("out"))
	p.awaitRedundant()
	p.b.Stop()
	p.a.AwaitOutput(id, fileSized("out"))

	id = p.a.Submit("x", fileSized("alone"), api.HeaderIdempotencyKey, "k")
	p.a.Stop()
	damage(p.a, fileSized("alone"))
	p.a.up()
	p.b.up()
	p.inStep()
	for _, n := range p.nodes() {
		n.AwaitJob(id, "lost", func(j api.Job) bool { return j.Lost && j.State == "failed" })
	}
	p.b.AwaitReplicated(p.b.Submit("x", fileSized("alone"), api.HeaderIdempotencyKey, "k"))
	if _, r := p.a.Take("x", ""); string(r.Body) != fileSized("alone") {
		t.Errorf("the input: %v", r)
	}
}

// A node sets a job aside when it finds the job's input damaged. No reader may miss the job meanwhile.
func TestBlobs_jobIsVisibleWhileItsDamageIsRecorded(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	p.inStep()
	p.b.Stop() // otherwise the peer would answer
	status := func(path string) int {
		resp, err := http.Get(p.a.URL(path))
		if err != nil {
			t.Error(err)
			return 0
		}
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body) // only the status matters
		return resp.StatusCode
	}
	for i := range 40 {
		input := fileSized(fmt.Sprint("in", i))
		id, sum := p.a.Submit("x", input), harness.Chain(input, 1)
		if err := os.WriteFile(filepath.Join(p.a.Dir, "content", sum[:2], sum), []byte("?"+input[1:]), 0o600); err != nil {
			t.Fatal(err)
		}
		var isRecorded atomic.Bool
		var readers sync.WaitGroup
		for range 4 {
			readers.Go(func() {
				for !isRecorded.Load() && !t.Failed() {
					if code := status("/v1/jobs/" + id); code != http.StatusOK {
						t.Errorf("job %d: got status %d", i, code)
					}
				}
			})
		}
		if code := status("/v1/jobs/" + id + "/input"); code == http.StatusOK {
			t.Errorf("the damaged input of job %d was served", i)
		}
		isRecorded.Store(true)
		readers.Wait()
	}
}

// A single node with program jobs gains a peer. After a restore from an older backup, it fetches
// the newer blobs and deletes the blobs of ended jobs.
//
// Guarantee: lost-disks.
func TestBlobs_restoredNodeCatchesUp(t *testing.T) {
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	alone := harness.StartNode(t, p.a.Dir, nil, "--name", "a", "--workers", "0")
	old := alone.Submit("x", fileSized("old"))
	lease, _ := alone.Take("x", "lease=1h")
	alone.Stop()
	p.a.up()
	p.b.up()
	p.awaitRedundant()
	backup := filepath.Join(t.TempDir(), "copy")
	if c := harness.Command(t, "backup", "--data-dir", p.a.Dir, "--out", backup); c.Code != 0 {
		t.Fatalf("backup: %s", c.Log.String())
	}
	p.b.Must(http.StatusOK, "PUT", lease, strings.NewReader(fileSized("out")))
	p.a.SubmitBoth(fileSized("new"))
	p.a.Kill()
	p.a.wipe()
	if c := harness.Command(t, "restore", backup, "--data-dir", p.a.Dir); c.Code != 0 {
		t.Fatalf("restore: %s", c.Log.String())
	}
	// Checked before the node starts, because the peer would replace a missing blob.
	if blobs, _ := listBlobs(t, p.a.Dir); len(blobs) != 1 || blobs[0] != harness.Chain(fileSized("old"), 1) {
		t.Errorf("restored blobs: %v, want only the input of the open job", blobs)
	}
	p.a.up()
	p.awaitRedundant()
	p.b.Kill()
	p.a.AwaitOutput(old, fileSized("out"))
	awaitBlobs(p.a.Node, fileSized("out"), fileSized("new"))
}
