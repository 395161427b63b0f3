package node

import (
	"bytes"
	"crypto/rand"
	"io"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// leaseProgramJob submits a job with an input at a node, and waits until the other has it.
func (d *nodePair) leaseProgramJob(s *testNode) jobs.Outcome {
	ctx := d.t.Context()
	input := jobstest.Must(s.tasks.Blobs.Receive(ctx, strings.NewReader(rand.Text())))
	defer input.Release()
	order := jobs.TaskSpec{ID: jobstest.Must(s.newID(ctx, "")), Action: jobs.Action{Kind: "k"}, Input: input, Worker: "w", TTL: time.Hour}
	var out []jobs.Outcome
	d.until("a submit", func() bool {
		out, _ = s.tasks.Dispatcher.Submit(ctx, []jobs.TaskSpec{order}, jobs.AckDefault)
		return out != nil
	})
	d.until("the job at both", func() bool { return d.onDisk(d.a, order.ID, jobs.Open) && d.onDisk(d.b, order.ID, jobs.Open) })
	return out[0]
}

// sendOutput reports an output that is too large to be replicated with its row.
func sendOutput(s *testNode, ticket string) error {
	output := jobstest.Must(s.tasks.Blobs.Receive(s.t.Context(), bytes.NewReader(bytes.Repeat([]byte(rand.Text()), 400))))
	defer output.Release()
	return jobstest.Must(s.tasks.Dispatcher.Report(s.t.Context(), []jobs.TaskReport{{Ticket: ticket, Output: output}}))[0].Err
}

// Guarantee: clocks.
func TestClockJump_keepsBlobs(t *testing.T) {
	t.Parallel()
	const jump = 8 * 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		keepForADay := func(a, b *Config) { a.KeepOutputs, b.KeepOutputs = 24*time.Hour, 24*time.Hour } // also the inputs of failed jobs
		d, ctx := newNodePair(t, false, keepForADay), t.Context()
		completed, failed, late := d.leaseProgramJob(d.a), d.leaseProgramJob(d.a), d.leaseProgramJob(d.b)
		jobstest.Must(d.a.tasks.Dispatcher.Report(ctx, []jobs.TaskReport{{Ticket: failed.Ticket, Error: "exit 1", Final: true}}))
		if err := sendOutput(d.a, completed.Ticket); err != nil {
			t.Fatal(err)
		}
		d.bothHave([]jobs.ID{completed.Job.ID})
		// blobs steps a node and counts its blobs.
		blobs := func(s *testNode) (n int) {
			if err := s.tasks.Step(ctx); err != nil {
				t.Fatal(err)
			}
			count := func(f jobs.File, err error) {
				if err == nil {
					n++
					_ = f.Body.Close()
				}
			}
			count(s.store.Blobs.Output(ctx, d.view(s, completed.Job.ID).Job))
			count(s.store.Blobs.Input(ctx, d.view(s, failed.Job.ID).Job))
			return n
		}
		d.until("the failure at both", func() bool { return d.onDisk(d.b, failed.Job.ID, jobs.Failed) })

		for _, s := range []*testNode{d.a, d.b} {
			s.skew.Store(int64(jump))
			blobs(s) // before the next heartbeat
			d.until("a heartbeat of the peer", func() bool { _, ok := s.pair.PeerClock(); return ok })
			if n := blobs(s); n != 2 {
				t.Fatalf("%d of 2 blobs are left at %s, whose clock is ahead", n, s.cfg.Name)
			}
			s.skew.Store(0)
			other := map[*testNode]*testNode{d.a: d.b, d.b: d.a}[s]
			reset := time.Now()
			d.until("the right time at the peer", func() bool {
				at, _ := other.pair.PeerClock()
				return at.After(reset) && time.Until(at) < time.Hour
			})
		}

		d.b.stop()
		d.a.skew.Store(int64(jump))
		if n := blobs(d.a); n != 2 {
			t.Fatalf("%d of 2 blobs are left while the peer is away", n)
		}
		d.b.start()
		d.synced()
		d.until("a heartbeat of the peer", func() bool { _, ok := d.b.pair.PeerClock(); return ok && blobs(d.b) == 2 })
		if err := sendOutput(d.b, late.Ticket); err != nil { // by a clock that turns out to be behind
			t.Fatal(err)
		}
		d.bothHave([]jobs.ID{late.Job.ID})
		d.b.skew.Store(int64(jump))
		d.until("the expiry by both clocks", func() bool { return blobs(d.a) == 0 && blobs(d.b) == 0 })
		for _, s := range []*testNode{d.a, d.b} {
			if err := clientOf(s).Output(ctx, late.Job.ID, io.Discard); err != nil {
				t.Errorf("the new output at %s: %v", s.cfg.Name, err)
			}
		}
	})
}

// Guarantee: partitions.
func TestCancel_racesCompletionAtPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newNodePair(t, false, nil), t.Context()
		c := clientOf(d.b)
		cancels := map[string]func(jobs.ID) (isCancelled bool){
			"single": func(id jobs.ID) bool {
				return jobstest.Must(c.Cancel(ctx, id, false, jobs.AckDefault)).Rank == jobs.Cancelled
			},
			"bulk": func(id jobs.ID) bool {
				return jobstest.Must(c.Act(ctx, api.ActionRequest{Do: api.DoCancel, IDs: []string{id.String()}}, func(api.Action) {})).Changed == 1
			},
		}
		for name, cancel := range cancels {
			for round := range 8 {
				d.synced()
				job, before := d.leaseProgramJob(d.a), d.b.pair.Peer()
				var refused error
				var worker sync.WaitGroup
				worker.Go(func() { refused = sendOutput(d.a, job.Ticket) })
				for round%2 == 0 && !d.onDisk(d.a, job.Job.ID, jobs.Completed) { // a poll with pauses would let b fetch the output
					runtime.Gosched()
				}
				isCancelled := cancel(job.Job.ID)
				shown := d.view(d.b, job.Job.ID).Rank
				worker.Wait()
				if after := d.b.pair.Peer(); after.Since != before.Since || after.Reason != "" {
					continue // a busy machine has interrupted the session
				}
				if isCancelled != (refused != nil) || isCancelled != (shown == jobs.Cancelled) {
					t.Errorf("%s cancel: cancelled is %t, then the job is %s; the worker got %v", name, isCancelled, shown, refused)
				}
			}
		}
	})
}
