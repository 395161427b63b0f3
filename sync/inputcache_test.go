package sync

import (
	"io"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// failJob leases the next job and fails it permanently.
func (n *comparedNode) failJob() { n.endJob(jobs.TaskReport{Error: "bad", Final: true}) }

// endJob leases the next job and sends a report for it.
func (n *comparedNode) endJob(r jobs.TaskReport) {
	t := n.p.t
	t.Helper()
	l, err := n.Leases.LeaseTask(t.Context(), jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Minute}, func(jobs.ID, *jobs.Task) bool { return false })
	if err != nil || l == nil {
		t.Fatalf("LeaseTask() = %v, %v", l, err)
	}
	r.Ticket = l.Ticket
	if out, err := n.Leases.Report(t.Context(), []jobs.TaskReport{r}); err != nil || out[0].Err != nil {
		t.Fatalf("Report() = %v, %v", out, err)
	}
}

// cacheAll does one round of cacheInputs.
func (n *comparedNode) cacheAll() (err error) {
	ids, _ := n.Replica.UncachedJobs(100)
	for _, id := range ids {
		if err = n.e.FetchInputs(n.p.t.Context(), id); err != nil {
			break
		}
	}
	return err
}

// retry reopens a failed job without asking the peer, and returns the refusal.
func (n *comparedNode) retry(id jobs.ID) error {
	n.p.t.Helper()
	out, err := n.JobTable.Record(n.p.t.Context(), []store.Fact{{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) }}})
	if err != nil {
		n.p.t.Fatal(err)
	}
	return out[0].Err
}

// input returns the input of a job from this node's own disk.
func (n *comparedNode) input(id jobs.ID) (string, error) {
	f, err := n.Blobs.Input(n.p.t.Context(), n.rows()[id])
	if err != nil {
		return "", err
	}
	defer f.Body.Close()
	b, err := io.ReadAll(f.Body)
	return string(b), err
}

// Guarantee: lost-disks.
func TestInputCache_failedJobsInputIsCopied(t *testing.T) {
	for _, input := range []string{"small", strings.Repeat("medium", 3000), strings.Repeat("large", 8000)} {
		p, id := newComparedPair(t), jobs.ID{1}
		p.b.e.isCaching = true
		p.a.submitProgram(id, "", input)
		p.a.failJob()
		p.feed()
		if peer := p.b.e.Peer(); p.b.rows()[id].Rank != jobs.Failed || peer.Parked != 1 {
			t.Fatalf("before the copy: row %+v, %d jobs arriving", p.b.rows()[id], peer.Parked)
		}
		if p.b.e.Peer().Complete || p.a.e.Peer().PeerComplete {
			t.Error("node b counts as complete without the input")
		}
		p.b.close()
		p.b.open()
		p.b.e.isCaching = true
		p.meet()
		p.feed()
		if p.b.e.Peer().Complete {
			t.Error("after a restart, node b counts as complete before it has looked for missing inputs")
		}
		p.b.inspect()
		p.spoil = func(_ string, b []byte) []byte { b[0]++; return b }
		if err := p.b.cacheAll(); err == nil {
			t.Error("a damaged copy was accepted")
		}
		p.spoil = nil
		if err := p.b.cacheAll(); err != nil {
			t.Fatal(err)
		}
		if peer := p.b.e.Peer(); peer.Parked != 0 || !peer.Complete {
			t.Errorf("after the copy: %+v", peer)
		}
		if err := p.b.retry(id); err != nil {
			t.Fatal(err)
		}
		if got, err := p.b.input(id); got != input {
			t.Errorf("input has %d bytes, want %d (%v)", len(got), len(input), err)
		}
	}
}
