package sync

import (
	"crypto/sha512"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

// flipBit damages the file of a blob as a disk would, leaving its size and time unchanged.
func (n *comparedNode) flipBit(blob string) {
	t := n.p.t
	t.Helper()
	sum := jobs.Value(sha512.Sum512([]byte(blob))).String()
	name := filepath.Join(n.dir, "content", sum[:2], sum)
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	b := []byte(blob)
	b[len(b)/2] ^= 1
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(name, time.Time{}, info.ModTime()); err != nil {
		t.Fatal(err)
	}
}

// inspect does one round of WatchBlobs.
func (n *comparedNode) inspect() {
	t := n.p.t
	t.Helper()
	if err := n.Blobs.CheckBlobs(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Blobs.VerifyBlobs(t.Context(), jobs.Value{0x80}, 1<<20); err != nil {
		t.Fatal(err)
	}
}

// converge replicates rows and blobs both ways.
func (p *comparedPair) converge() {
	p.t.Helper()
	for range 2 {
		p.feed()
		for _, n := range []*comparedNode{p.a, p.b} {
			if failed, err := n.fetchAll(1), n.cacheAll(); failed > 0 || err != nil {
				p.t.Fatalf("node %s: %d fetches failed, %v", n.name, failed, err)
			}
		}
	}
}

// completeJob leases the next job and completes it.
func (n *comparedNode) completeJob(output string) {
	t := n.p.t
	t.Helper()
	u, err := n.Blobs.Upload(t.Context(), strings.NewReader(output), 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer u.Release()
	n.endJob(jobs.TaskReport{Output: u})
}

// Guarantee: damaged-blobs.
func TestDamage_isRepairedFromThePeer(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("large", 8000)
	for name, tc := range map[string]struct {
		input  string
		damage func(*comparedNode)
	}{
		"flipped bit": {large, func(n *comparedNode) { n.flipBit(large) }},
		"deleted folder": {large, func(n *comparedNode) {
			if err := os.RemoveAll(filepath.Join(n.dir, "content")); err != nil {
				t.Fatal(err)
			}
		}},
		"changed row": {"small", func(n *comparedNode) { n.behind("UPDATE tasks SET small_input = x'0102030405'") }},
		"deleted row": {"small", func(n *comparedNode) { n.behind("UPDATE tasks SET small_input = NULL") }},
	} {
		for _, isFailed := range []bool{false, true} {
			p, id := newComparedPair(t), jobs.ID{1}
			if p.a.submitProgram(id, "", tc.input); isFailed {
				p.a.failJob()
			}
			p.converge()
			tc.damage(p.a)
			p.a.inspect()
			p.converge()
			if d := p.a.Blobs.Damage(); d.Blobs != 1 || d.LostJobs != 0 {
				t.Errorf("%s, failed=%v: %+v, want one damaged blob and no loss", name, isFailed, d)
			}
			if got, err := p.a.input(id); got != tc.input {
				t.Errorf("%s, failed=%v: input has %d bytes, want %d (%v)", name, isFailed, len(got), len(tc.input), err)
			}
		}
	}
}

// Guarantee: damaged-blobs.
func TestDamage_atBothNodesRaisesAnAlarm(t *testing.T) {
	input, output := strings.Repeat("in", 20_000), strings.Repeat("out", 20_000)
	for name, tc := range map[string]struct {
		end          func(*comparedNode)
		blob, reason string
	}{
		"open":      {func(*comparedNode) {}, input, "its input was damaged on the disk of node"},
		"completed": {func(n *comparedNode) { n.completeJob(output) }, output, "its output was damaged on the disk of node"},
		"failed":    {(*comparedNode).failJob, input, "its input was damaged on the disk of node"},
	} {
		p, id := newComparedPair(t), jobs.ID{1}
		p.a.submitProgram(id, "", input)
		tc.end(p.a)
		p.converge()
		p.a.flipBit(tc.blob)
		p.b.flipBit(tc.blob)
		p.a.inspect() // node b detects the damage when serving the blob
		p.converge()
		for _, n := range []*comparedNode{p.a, p.b} {
			if d := n.Blobs.Damage(); d.LostJobs != 1 || !strings.Contains(d.LastLoss, tc.reason) {
				t.Errorf("%s job at node %s: %+v, want an alarm with %q", name, n.name, d, tc.reason)
			}
			if name == "failed" {
				if err := n.retry(id); err == nil || !strings.Contains(err.Error(), "has an intact copy of its input") {
					t.Errorf("retry at node %s: %v", n.name, err)
				}
			} else if j := n.rows()[id]; !j.Missing || !strings.Contains(j.Err, tc.reason) {
				t.Errorf("%s job at node %s: missing=%v, error %q", name, n.name, j.Missing, j.Err)
			}
		}
	}
}
