package pairtest

import (
	"crypto/rand"
	"io"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/web/api"
)

// leaseProgramJob submits and leases a job with an input at n, and waits until both nodes have it.
func (n *virtualNode) leaseProgramJob() jobs.Outcome {
	input := jobstest.Must(n.tasks.Blobs.Receive(n.p.ctx, strings.NewReader(rand.Text())))
	defer input.Release()
	order := jobs.TaskSpec{ID: jobstest.Must(jobs.NewID(n.now(), rand.Reader)), Action: jobs.Action{Kind: "k"}, Input: input, Worker: "w", TTL: time.Hour}

	var out []jobs.Outcome
	n.p.await("a submit", func() bool {
		out, _ = n.tasks.Dispatcher.Submit(n.p.ctx, []jobs.TaskSpec{order}, jobs.AckDefault)
		return out != nil
	})
	n.p.await("the job at both", func() bool { return n.hasRow(order.ID, jobs.Open) && n.peer.hasRow(order.ID, jobs.Open) })
	return out[0]
}

// reportFile reports an output that is too large to be replicated with its row, and returns the refusal, if any.
// Any goroutine may call it.
func (n *virtualNode) reportFile(ticket string) error {
	output := jobstest.Must(n.tasks.Blobs.Receive(n.p.ctx, strings.NewReader(strings.Repeat(rand.Text(), 400))))
	defer output.Release()
	return jobstest.Must(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{{Ticket: ticket, Output: output}}))[0].Err
}

// Guarantee: clocks.
func TestClockJump_keepsBlobs(t *testing.T) {
	t.Parallel()
	const jump = 8 * 24 * time.Hour
	keepForADay := func(a, b *node.Config) { a.KeepOutputs, b.KeepOutputs = 24*time.Hour, 24*time.Hour } // also the inputs of failed jobs
	runGossipingPair(t, keepForADay, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		ctx := t.Context()
		completed, failed, late := a.leaseProgramJob(), a.leaseProgramJob(), b.leaseProgramJob()
		jobstest.Must(a.tasks.Dispatcher.Report(ctx, []jobs.TaskReport{{Ticket: failed.Ticket, Error: "exit 1", Final: true}}))
		if err := a.reportFile(completed.Ticket); err != nil {
			t.Fatal(err)
		}
		p.awaitCompleted([]jobs.ID{completed.Job.ID})
		// blobs steps a node and counts its blobs.
		blobs := func(s *virtualNode) (n int) {
			if err := s.tasks.Step(ctx); err != nil {
				t.Fatal(err)
			}
			count := func(f jobs.File, err error) {
				if err == nil {
					n++
					_ = f.Body.Close()
				}
			}
			count(s.store.Blobs.Output(ctx, s.viewOf(completed.Job.ID).Job))
			count(s.store.Blobs.Input(ctx, s.viewOf(failed.Job.ID).Job))
			return n
		}
		p.await("the failure at both", func() bool { return b.hasRow(failed.Job.ID, jobs.Failed) })

		for _, s := range p.nodes() {
			s.setClock(jump)
			blobs(s) // before the next heartbeat
			p.await("a heartbeat of the peer", func() bool { _, ok := s.pair.PeerClock(); return ok })
			if n := blobs(s); n != 2 {
				t.Fatalf("%d of 2 blobs are left at %s, whose clock is ahead", n, s.cfg.Name)
			}
			s.setClock(0)
			reset := time.Now()
			p.await("the right time at the peer", func() bool {
				at, _ := s.peer.pair.PeerClock()
				return at.After(reset) && time.Until(at) < time.Hour
			})
		}

		b.shutDown()
		a.setClock(jump)
		if n := blobs(a); n != 2 {
			t.Fatalf("%d of 2 blobs are left while the peer is away", n)
		}
		b.start()
		p.awaitSync()
		p.await("a heartbeat of the peer", func() bool { _, ok := b.pair.PeerClock(); return ok && blobs(b) == 2 })
		if err := b.reportFile(late.Ticket); err != nil { // by a clock that turns out to be behind
			t.Fatal(err)
		}
		p.awaitCompleted([]jobs.ID{late.Job.ID})
		b.setClock(jump)
		p.await("the expiry by both clocks", func() bool { return blobs(a) == 0 && blobs(b) == 0 })
		for _, s := range p.nodes() {
			if err := s.newClient().Output(ctx, late.Job.ID, io.Discard); err != nil {
				t.Errorf("the new output at %s: %v", s.cfg.Name, err)
			}
		}
	})
}

// Guarantee: partitions.
func TestCancel_racesCompletionAtPeer(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		ctx := t.Context()
		c := b.newClient()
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
				p.awaitSync()
				job := a.leaseProgramJob()
				var refused error
				var worker sync.WaitGroup
				worker.Go(func() { refused = a.reportFile(job.Ticket) })
				for round%2 == 0 && !a.hasRow(job.Job.ID, jobs.Completed) { // a poll with pauses would let b fetch the output
					runtime.Gosched()
				}
				isCancelled := cancel(job.Job.ID)
				shown := b.viewOf(job.Job.ID).Rank
				worker.Wait()
				if isCancelled != (refused != nil) || isCancelled != (shown == jobs.Cancelled) {
					t.Errorf("%s cancel: cancelled is %t, then the job is %s; the worker got %v", name, isCancelled, shown, refused)
				}
			}
		}
	})
}
