package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// safe waits until either disk of the pair may be lost.
func (p *pair) safe() {
	p.t.Helper()
	p.inStep()
	poll(p.t, convergeTimeout, "all is on two disks", func() string {
		for _, n := range p.nodes() {
			if s := n.status().Peer; !s.InStep || s.Arriving+s.UnderReplicated > 0 {
				return fmt.Sprintf("node %s: %+v", n.label, s)
			}
		}
		return ""
	})
}

// onBoth submits a job of the kind x, and waits until it is on both disks.
func (n *node) onBoth(input string) string {
	n.t.Helper()
	id := n.submit("x", input)
	n.replicated(id)
	return id
}

func (n *node) replicated(id string) {
	n.t.Helper()
	n.shows(id, "on both disks", func(j api.Job) bool { return j.Replicated })
}

func (n *node) shows(id, what string, is func(api.Job) bool) {
	n.t.Helper()
	poll(n.t, syncTimeout, "the job is "+what, func() string {
		if j := n.job(id); !is(j) {
			return fmt.Sprintf("%+v", j)
		}
		return ""
	})
}

// TestContents_lease: a lease, its messages and its tries count at either node, also when the
// one that gave it is gone with its disk; the empty one gets all of it back.
func TestContents_lease(t *testing.T) {
	t.Parallel()
	p := newPair(t, "--workers", "0")
	id := p.a.onBoth(file("in"))
	first, _ := p.a.take("x", "worker=one")
	p.b.must(http.StatusNoContent, "POST", "/v1/work/x", nil)
	p.b.shows(id, "leased", func(j api.Job) bool { return j.Worker == "one" })
	p.b.must(http.StatusOK, "DELETE", first+"?final=true", strings.NewReader("out of luck"))
	p.a.shows(id, "failed", func(j api.Job) bool { return j.State == "failed" && len(j.Tries) == 1 })
	if r := p.a.must(http.StatusOK, "GET", "/v1/jobs/"+id+"/stderr", nil); string(r.body) != "out of luck" {
		t.Errorf("stderr at the other node: %v", r)
	}
	p.safe()
	p.a.kill()
	p.a.wipe()
	p.a.up()
	p.safe()
	p.a.must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil) // it has to fetch the input
	second, r := p.a.take("x", "worker=two")
	if string(r.body) != file("in") {
		t.Errorf("the input after the retry: %v", r)
	}
	p.b.shows(id, "leased", func(j api.Job) bool { return j.Worker == "two" })
	p.b.must(http.StatusOK, "POST", second, nil)
	p.a.kill()
	p.a.wipe()
	p.b.must(http.StatusOK, "PUT", second, strings.NewReader(file("out")))
	p.a.up()
	p.safe()
	for _, n := range p.nodes() {
		if j := n.given(id, file("out")); len(j.Tries) != 2 {
			t.Errorf("node %s knows the tries %+v, want 2", n.label, j.Tries)
		}
		n.keeps(file("out"))
	}
	p.a.must(http.StatusOK, "DELETE", "/v1/jobs/"+id+"?purge=true", nil)
	p.a.keeps()
	p.b.keeps()
}

// TestContents_once: workers at both nodes of a pair in step get each job once.
func TestContents_once(t *testing.T) {
	t.Parallel()
	p := newPair(t, "--workers", "0")
	const count = 40
	for i := range count {
		p.nodes()[i%2].submit("x", fmt.Sprint(i))
	}
	p.safe()
	since := func() string { return fmt.Sprint(p.a.status().Peer.Since, p.b.status().Peer.Since) }
	before := since()
	got := make(chan string, 2*count)
	var workers sync.WaitGroup
	for i := range 8 {
		workers.Go(func() {
			for len(got) < count {
				r, err := p.nodes()[i%2].ask("POST", "/v1/work/x?lease=1h&wait=0.1", nil)
				if err != nil || r.status/100 != 2 {
					t.Error(r, err)
					return
				}
				if r.status == http.StatusOK {
					got <- string(r.body)
				}
			}
		})
	}
	workers.Wait()
	close(got)
	if since() != before {
		skip(t, "the machine is so busy that the nodes have lost each other")
	}
	seen := map[string]bool{}
	for input := range got {
		if seen[input] {
			t.Errorf("job %s was leased twice", input)
		}
		seen[input] = true
	}
}

// TestContents_peerFull: what clients and operators see while contents cannot come to a node,
// and that they come when there is room.
func TestContents_peerFull(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	canMount(t)
	ns, mnt := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", mnt); err != nil {
		skip(t, "%v", err)
	}
	p := idlePair(t, "--workers", "0")
	p.b.dir, p.b.prefix = filepath.Join(mnt, "b"), ns.enter()
	p.a.up()
	p.b.up()
	p.safe()
	large := func(name string) string { return name + strings.Repeat("x", 17<<20) }
	if r := p.a.must(http.StatusInsufficientStorage, "PUT", "/v1/run/x?wait=0", strings.NewReader(large("in"))); !strings.Contains(string(r.body), "at node b") {
		t.Errorf("the refusal does not name the fuller node: %v", r)
	}
	done := p.a.onBoth(file("in"))
	lease, _ := p.a.take("x", "")
	if r := p.a.must(http.StatusOK, "PUT", lease, strings.NewReader(large("out"))); r.header.Get(api.HeaderDurability) != "local" {
		t.Errorf("an output that is on one disk is answered %v", r.header)
	}
	p.b.stop() // a peer that is away has no say
	poll(t, syncTimeout, "node b is missed", func() string { return strings.TrimPrefix(p.a.session(), "down") })
	open, cancelled := p.a.submit("y", large("in")), p.a.submit("y", large("in"))
	p.b.up()
	p.inStep()
	for id, what := range map[string]string{done: "the output (17,825,795 bytes)", open: "the input (", cancelled: "the input ("} {
		poll(t, syncTimeout, "explain names the content", func() string {
			if r := p.b.must(http.StatusOK, "GET", "/v1/jobs/"+id+"/explain", nil); !strings.Contains(string(r.body), what) || !strings.Contains(string(r.body), "no room") {
				return r.String()
			}
			return ""
		})
		if j := p.b.job(id); !j.Arriving || j.ArrivingFrom != "a" || j.FinishedAt != nil || p.a.job(id).Replicated {
			t.Errorf("at node b %+v, at node a %+v", j, p.a.job(id))
		}
	}
	p.b.must(http.StatusNoContent, "POST", "/v1/work/y", nil)
	if r := p.b.must(http.StatusOK, "GET", "/v1/jobs/"+done+"/output", nil); string(r.body) != large("out") {
		t.Errorf("the output from the peer has %d bytes", len(r.body))
	}
	if r := p.b.must(http.StatusPartialContent, "GET", "/v1/jobs/"+done+"/output", nil, "Range", "bytes=1-4"); string(r.body) != "utxx" {
		t.Errorf("a range of it: %v", r)
	}
	p.b.must(http.StatusOK, "DELETE", "/v1/jobs/"+cancelled, nil)
	p.a.shows(cancelled, "cancelled", func(j api.Job) bool { return j.State == "cancelled" })
	p.a.both(syncTimeout) // chains go on
	p.a.onBoth("no file")
	for _, n := range p.nodes() {
		if c := command(t, "status", "--check", "--node", n.url("")); c.code == 0 || n.status().Peer.InStep {
			t.Errorf("node %s is content with outputs on one disk: %s", n.label, c.log.String())
		}
	}
	p.a.stop()
	p.b.must(http.StatusServiceUnavailable, "GET", "/v1/jobs/"+done+"/output", nil)
	p.a.up()
	if err := ns.run("mount", "-o", "remount,size=200m", mnt); err != nil {
		t.Fatal(err)
	}
	p.safe()
	p.a.kill()
	p.b.given(done, large("out"))
	if _, r := p.b.take("y", ""); string(r.body) != large("in") {
		t.Errorf("the input has %d bytes", len(r.body))
	}
}

// TestContents_damaged: a file with other bytes than its name says reaches no client, and the
// peer's copy takes its place. Without one the job is lost, until it is submitted again.
func TestContents_damaged(t *testing.T) {
	t.Parallel()
	p := newPair(t, "--workers", "0")
	damage := func(n *pairNode, content string) {
		sum := chain(content, 1)
		if err := os.WriteFile(filepath.Join(n.dir, "content", sum[:2], sum), []byte("?"+content[1:]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	id := p.a.onBoth("in")
	lease, _ := p.a.take("x", "")
	p.a.must(http.StatusOK, "PUT", lease, strings.NewReader(file("out")))
	p.safe()
	damage(p.a, file("out"))
	p.a.given(id, file("out"))
	p.safe()
	p.b.stop()
	p.a.given(id, file("out"))

	id = p.a.submit("x", file("alone"), api.HeaderIdempotencyKey, "k")
	p.a.stop()
	damage(p.a, file("alone"))
	p.a.up()
	p.b.up()
	p.inStep()
	for _, n := range p.nodes() {
		n.shows(id, "lost", func(j api.Job) bool { return j.Lost && j.State == "failed" })
	}
	p.b.replicated(p.b.submit("x", file("alone"), api.HeaderIdempotencyKey, "k"))
	if _, r := p.a.take("x", ""); string(r.body) != file("alone") {
		t.Errorf("the input: %v", r)
	}
}

// TestContents_restored: a node that had jobs of kinds alone gets a peer; restored from an
// older backup, it gets what came since and drops what has ended.
func TestContents_restored(t *testing.T) {
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	alone := start(t, p.a.dir, nil, "--name", "a", "--workers", "0")
	old := alone.submit("x", file("old"))
	lease, _ := alone.take("x", "lease=1h")
	alone.stop()
	p.a.up()
	p.b.up()
	p.safe()
	backup := filepath.Join(t.TempDir(), "copy")
	if c := command(t, "backup", "--data-dir", p.a.dir, "--out", backup); c.code != 0 {
		t.Fatalf("backup: %s", c.log.String())
	}
	p.b.must(http.StatusOK, "PUT", lease, strings.NewReader(file("out")))
	p.a.onBoth(file("new"))
	p.a.kill()
	p.a.wipe()
	if c := command(t, "restore", backup, "--data-dir", p.a.dir); c.code != 0 {
		t.Fatalf("restore: %s", c.log.String())
	}
	// Checked before the node starts, because the peer would replace a missing blob.
	if blobs, _ := contents(t, p.a.dir); len(blobs) != 1 || blobs[0] != chain(file("old"), 1) {
		t.Errorf("restored blobs: %v, want only the input of the open job", blobs)
	}
	p.a.up()
	p.safe()
	p.b.kill()
	p.a.given(old, file("out"))
	p.a.keeps(file("out"), file("new"))
}
