package sync

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// fetchAll fetches a node's missing blobs and returns the number of errors.
func (n *comparedNode) fetchAll(tries int) (failed int) {
	n.p.t.Helper()
	for range tries {
		wants, err := n.Replica.Wants(context.Background(), 10)
		if err != nil {
			n.p.t.Fatal(err)
		}
		for _, want := range wants {
			if err := n.e.fetchBlob(context.Background(), want); err != nil {
				failed++
			}
		}
	}
	return failed
}

// A program job is applied at the peer once the input and files have arrived, and a completion once
// the output has arrived. An interrupted transfer is retried.
func TestBlobs_jobIsAppliedAfterItsBlobsArrive(t *testing.T) {
	ctx := t.Context()
	p := newComparedPair(t)
	o := jobs.TaskSpec{ID: jobs.ID{1}, Action: jobs.Action{Kind: "k"}}
	input := strings.Repeat("the input ", 100_000)
	for i, text := range []string{input, "small", strings.Repeat("a file ", 10_000), ""} {
		u, err := p.a.Blobs.Upload(ctx, strings.NewReader(text), 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		defer u.Release()
		if i == 0 {
			o.Input = u
			continue
		}
		o.Files = append(o.Files, jobs.TaskSpecFile{Path: strings.Repeat("f", i), Upload: u})
	}
	if out, err := p.a.TaskTable.Submit(ctx, []jobs.TaskSpec{o}); err != nil || out[0].Err != nil {
		t.Fatal(out, err)
	}
	p.feed()
	if _, found, _ := p.b.Job(ctx, o.ID); found || !p.b.Parking().Any() {
		t.Fatalf("before the blobs arrived: found %v, parked %v", found, p.b.Parking().Any())
	}
	p.spoil = func(path string, reply []byte) []byte {
		if path == "/peer/content" {
			return reply[:len(reply)/2]
		}
		return reply
	}
	if failed := p.b.fetchAll(2); failed == 0 || !p.b.Parking().Any() {
		t.Fatalf("a truncated response was accepted: %d errors", failed)
	}
	p.spoil = nil
	if failed := p.b.fetchAll(3); failed > 0 || p.b.Parking().Any() {
		t.Fatalf("%d errors; parked: %v", failed, p.b.Parking().Any())
	}
	here := func(n *comparedNode, open func(context.Context, jobs.Job) (jobs.File, error), want string) {
		t.Helper()
		j, found, err := n.Job(ctx, o.ID)
		if err != nil || !found {
			t.Fatalf("the job is at node %s: %v, %v", n.name, found, err)
		}
		f, err := open(ctx, j)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Body.Close()
		if got, err := io.ReadAll(f.Body); err != nil || string(got) != want {
			t.Errorf("node %s has %d bytes, want %d (%v)", n.name, len(got), len(want), err)
		}
	}
	here(p.b, p.b.Blobs.Input, input)

	// The other node does the job.
	l, err := p.b.Leases.LeaseTask(ctx, jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Minute}, func(jobs.ID, *jobs.Task) bool { return false })
	if err != nil || l == nil {
		t.Fatalf("leased %v, %v", l, err)
	}
	output := bytes.Repeat([]byte("output "), 9000)
	u, err := p.b.Blobs.Upload(ctx, bytes.NewReader(output), 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	defer u.Release()
	if out, err := p.b.Leases.Report(ctx, []jobs.TaskReport{{Ticket: l.Ticket, Output: u, Type: "text/plain"}}); err != nil || out[0].Err != nil {
		t.Fatal(out, err)
	}
	p.feed()
	if failed := p.a.fetchAll(1); failed > 0 || p.a.Parking().Any() {
		t.Fatalf("%d errors; parked: %v", failed, p.a.Parking().Any())
	}
	here(p.a, p.a.Blobs.Output, string(output))
}

// A job whose input was only on a replaced peer is kept, and can be submitted again.
func TestBlobs_lostInputCanBeResubmitted(t *testing.T) {
	ctx := t.Context()
	p := newComparedPair(t)
	submit := func(n *comparedNode) jobs.Job {
		t.Helper()
		u, err := n.Blobs.Upload(ctx, strings.NewReader(strings.Repeat("input", 8000)), 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		defer u.Release()
		out, err := n.TaskTable.Submit(ctx, []jobs.TaskSpec{{ID: jobs.ID{1}, Action: jobs.Action{Kind: "k"}, Input: u}})
		if err != nil || out[0].Err != nil {
			t.Fatal(out, err)
		}
		return out[0].Job
	}
	submit(p.a)
	p.feed()
	if err := p.b.Replica.SetPeer(ctx, "c", "", ""); err != nil {
		t.Fatal(err)
	}
	if j, found, err := p.b.Job(ctx, jobs.ID{1}); err != nil || !found || !j.Missing || j.Rank != jobs.Failed || p.b.Parking().Any() {
		t.Fatalf("%+v, %v, %v; parked: %v", j, found, err, p.b.Parking().Any())
	}
	if j := submit(p.b); j.Missing || j.Rank != jobs.Open {
		t.Errorf("submitted again: %+v", j)
	}
}

// submitProgram submits a program job with an input.
func (n *comparedNode) submitProgram(id jobs.ID, name, input string) {
	n.p.t.Helper()
	u, err := n.Blobs.Upload(context.Background(), strings.NewReader(input), 1<<30)
	if err != nil {
		n.p.t.Fatal(err)
	}
	defer u.Release()
	if _, err := n.TaskTable.Submit(context.Background(), []jobs.TaskSpec{{ID: id, Name: name, Action: jobs.Action{Kind: "k"}, Input: u}}); err != nil {
		n.p.t.Fatal(err)
	}
}

// Guarantee: damaged-blobs.
func TestBlobs_corruptTransferLeavesNothing(t *testing.T) {
	p := newComparedPair(t)
	const size = 33_000
	p.a.submitProgram(jobs.ID{1}, "", strings.Repeat("x", size))
	p.feed()
	for at := size - 1; at >= 0; at -= tier.Repeats(1733, 7) {
		for how, spoil := range map[string]func(string, []byte) []byte{
			"cut":     func(_ string, b []byte) []byte { return b[:at] },
			"changed": func(_ string, b []byte) []byte { b[at]++; return b },
		} {
			p.spoil = spoil
			failed := p.b.fetchAll(1)
			if kept, _, _ := p.b.Blobs.Contents(); failed != 1 || kept > 0 || !p.b.Replica.Parked(jobs.ID{1}) {
				t.Fatalf("%s at byte %d: %d errors, %d bytes kept", how, at, failed, kept)
			}
		}
	}
	if p.spoil = nil; p.b.fetchAll(1) > 0 || p.b.Replica.Parked(jobs.ID{1}) {
		t.Error("the intact blob was rejected")
	}
}

// A small input is sent within the row, whatever the job's name.
func TestBlobs_smallInputIsInlined(t *testing.T) {
	p := newComparedPair(t)
	p.feed()
	p.a.submitProgram(jobs.ID{1}, strings.Repeat("\xe4", jobs.MaxNameBytes), "small")
	if p.feed(); len(p.b.rows()) != 1 {
		t.Errorf("the job is not in effect; parked: %+v", p.b.Parking())
	}
}

// One key names a hash job at one node and a program job at the other.
func TestBlobs_keyConflictWithHashJobConverges(t *testing.T) {
	p := newComparedPair(t)
	p.feed()
	for i, v1 := range []jobs.Value{{0, 0, 1}, {0xff, 0xff}} { // the hash job wins, then loses
		id := jobs.ID{byte(1 + i)}
		p.a.submitProgram(id, "", "small")
		if _, err := p.b.JobTable.Enqueue(t.Context(), []jobs.Job{{ID: id, V1: v1, Iterations: 5}}); err != nil {
			t.Fatal(err)
		}
		p.feed()
		for _, n := range []*comparedNode{p.a, p.b} {
			if _, isKind, err := n.TaskTable.Task(t.Context(), id); err != nil || isKind != (i == 1) || p.differences() > 0 {
				t.Errorf("job %d at %s: is a program job: %v, %d rows differ (%v)", i, n.name, isKind, p.differences(), err)
			}
		}
	}
}

// A parked job does not count as a difference. A row that was changed or deleted behind the
// store's back is restored with its input.
func TestBlobs_comparisonRestoresInput(t *testing.T) {
	for _, query := range []string{"UPDATE jobs SET priority = 5", "DELETE FROM jobs"} {
		p := newComparedPair(t)
		p.a.submitProgram(jobs.ID{1}, "", strings.Repeat("x", 40_000))
		p.pass(3*p.interval, true)
		if c := p.a.e.Peer().Counters; c.Repaired+c.Alarms > 0 {
			t.Errorf("with a parked job: %+v", c)
		}
		p.b.fetchAll(1)
		p.feed()
		p.b.behind(query)
		for range 6 {
			p.pass(p.interval, true)
			p.b.fetchAll(1)
		}
		j := p.b.rows()[jobs.ID{1}]
		f, err := p.b.Blobs.Input(t.Context(), j)
		if err != nil {
			t.Fatalf("after %s: %v\n%s", query, err, &p.b.log)
		}
		_ = f.Body.Close() // unread
		if k := p.b.Kinds(); p.differences() > 0 || j.Priority != 0 || len(k) != 1 || k[0].Queued != 1 {
			t.Errorf("after %s: %+v, counted as %+v", query, j, k)
		}
	}
}
