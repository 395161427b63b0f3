package sync

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

// fetchAll gets what a node lacks, and returns how many errors there were.
func (n *comparedNode) fetchAll(tries int) (failed int) {
	n.p.t.Helper()
	for range tries {
		wants, err := n.Wants(context.Background(), 10)
		if err != nil {
			n.p.t.Fatal(err)
		}
		for _, want := range wants {
			if err := n.e.fetchContent(context.Background(), want); err != nil {
				failed++
			}
		}
	}
	return failed
}

// TestContents: a job of a kind takes effect at the peer when its input and its files are
// there, and so does its output. A transfer that breaks off is tried again.
func TestContents(t *testing.T) {
	ctx := t.Context()
	p := newComparedPair(t)
	o := jobs.Order{ID: jobs.ID{1}, Action: jobs.Action{Kind: "k"}}
	input := strings.Repeat("the input ", 100_000)
	for i, text := range []string{input, "small", strings.Repeat("a file ", 10_000), ""} {
		u, err := p.a.Upload(ctx, strings.NewReader(text), 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		defer u.Release()
		if i == 0 {
			o.Input = u
			continue
		}
		o.Files = append(o.Files, jobs.OrderFile{Path: strings.Repeat("f", i), Upload: u})
	}
	if out, err := p.a.Submit(ctx, []jobs.Order{o}); err != nil || out[0].Err != nil {
		t.Fatal(out, err)
	}
	p.feed()
	if _, found, _ := p.b.Job(ctx, o.ID); found || !p.b.Parks() {
		t.Fatalf("before its contents came, the job is there: %v; parked: %v", found, p.b.Parks())
	}
	p.spoil = func(path string, reply []byte) []byte {
		if path == "/peer/content" {
			return reply[:len(reply)/2]
		}
		return reply
	}
	if failed := p.b.fetchAll(2); failed == 0 || !p.b.Parks() {
		t.Fatalf("half an answer was taken: %d errors", failed)
	}
	p.spoil = nil
	if failed := p.b.fetchAll(3); failed > 0 || p.b.Parks() {
		t.Fatalf("%d errors; parked: %v", failed, p.b.Parks())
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
	here(p.b, p.b.Input, input)

	// The other node does the job.
	l, err := p.b.LeaseTask(ctx, jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Minute}, func(jobs.Task) bool { return false })
	if err != nil || l == nil {
		t.Fatalf("leased %v, %v", l, err)
	}
	output := bytes.Repeat([]byte("output "), 9000)
	u, err := p.b.Upload(ctx, bytes.NewReader(output), 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	defer u.Release()
	if out, err := p.b.Report(ctx, []jobs.TaskReport{{Ticket: l.Ticket, Output: u, Type: "text/plain"}}); err != nil || out[0].Err != nil {
		t.Fatal(out, err)
	}
	p.feed()
	if failed := p.a.fetchAll(1); failed > 0 || p.a.Parks() {
		t.Fatalf("%d errors; parked: %v", failed, p.a.Parks())
	}
	here(p.a, p.a.Output, string(output))
}

// TestContents_lost: when a node gets another peer, a job whose input was only on the old one
// is not forgotten. Its client can submit it again.
func TestContents_lost(t *testing.T) {
	ctx := t.Context()
	p := newComparedPair(t)
	submit := func(n *comparedNode) jobs.Job {
		t.Helper()
		u, err := n.Upload(ctx, strings.NewReader(strings.Repeat("input", 5000)), 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		defer u.Release()
		out, err := n.Submit(ctx, []jobs.Order{{ID: jobs.ID{1}, Action: jobs.Action{Kind: "k"}, Input: u}})
		if err != nil || out[0].Err != nil {
			t.Fatal(out, err)
		}
		return out[0].Job
	}
	submit(p.a)
	p.feed()
	if err := p.b.SetPeer(ctx, "c", "", ""); err != nil {
		t.Fatal(err)
	}
	if j, found, err := p.b.Job(ctx, jobs.ID{1}); err != nil || !found || !j.Missing || j.Rank != jobs.Failed || p.b.Parks() {
		t.Fatalf("%+v, %v, %v; parked: %v", j, found, err, p.b.Parks())
	}
	if j := submit(p.b); j.Missing || j.Rank != jobs.Open {
		t.Errorf("submitted again: %+v", j)
	}
}
