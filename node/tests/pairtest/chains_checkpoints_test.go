package pairtest

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
)

// checkpointsOf returns a job's checkpoints as the API of n shows them.
func (n *virtualNode) checkpointsOf(id jobs.ID) (list []string) {
	out, res := n.requestJSON("GET", jobPath(id)+"/checkpoints", "")
	n.p.require(res.StatusCode == 200, "GET checkpoints of %v at %s: %d", id, n, res.StatusCode)

	for _, c := range out["checkpoints"].([]any) {
		c := c.(map[string]any)
		list = append(list, fmt.Sprint(c["done"], " ", c["value"]))
	}
	return list
}

// wantCheckpoints waits until each live node shows the job's checkpoints at these iterations, and checks their values.
func (p *virtualPair) wantCheckpoints(id jobs.ID, at ...uint64) {
	var want []string
	for _, done := range at {
		want = append(want, fmt.Sprint(done, " ", jobstest.Value(id, done)))
	}

	for _, n := range p.liveNodes() {
		var got []string
		p.await(fmt.Sprintf("%d checkpoints at %s", len(want), n), func() bool {
			got = n.checkpointsOf(id)
			return len(got) == len(want)
		})
		p.require(slices.Equal(got, want), "checkpoints at %s: %v, want %v", n, got, want)
	}
}

// The checkpoints of a job are replicated, survive the death of the job's home node, are continued
// by the peer, are complete at the end, and are erased by a purge.
func TestPair_checkpointsSurviveTakeover(t *testing.T) {
	tier.Long(t)
	eachGossip(t, func(t *testing.T, mute bool) {
		configure := func(a, b *node.Config) {
			a.GossipMuted, b.GossipMuted = mute, mute
			a.CheckpointInterval, b.CheckpointInterval = 100*time.Millisecond, 100*time.Millisecond
		}
		runGossipingPair(t, configure, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
			const iterations, keep = 6001, 5
			enqueue := func(s *virtualNode) jobs.ID {
				j, err := jobstest.Fresh(t, iterations, 0).Keeping(keep)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := s.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
					t.Fatal(err)
				}
				return j.ID
			}
			progress := func(s *virtualNode, l jobs.Lease, done uint64, from, to int) {
				p.await("a checkpoint on the disk", func() bool {
					v := s.reportChain("w", l, jobs.Report{Progress: jobs.Progress{Done: done, Value: jobstest.Value(l.ID, done)}, RungsFrom: from, Rungs: jobstest.Checkpoints(l.ID, iterations, keep, from, to)})
					if v != jobs.Kept {
						t.Fatalf("progress: verdict %v", v)
					}
					j, _, err := s.store.Job(t.Context(), l.ID)
					return err == nil && j.Checkpoint.Done == done
				})
			}
			id := enqueue(a)
			l := a.awaitChain("w")
			if l.ID != id || l.Keep != keep {
				t.Fatalf("lease %+v", l)
			}
			progress(a, l, 1500, 0, 1)
			p.wantCheckpoints(id, 1, 1001)
			progress(a, l, 3100, 1, 3)
			p.wantCheckpoints(id, 1, 1001, 2001, 3001)

			p.await("the checkpoint on the disk of b, which until now may have asked a", func() bool {
				j, _, err := b.store.Job(t.Context(), id)
				return err == nil && j.Checkpoint.Done == 3100
			})
			a.crash()
			next := b.awaitChain("w")
			if n := next; n.ID != id || n.Start.Done != 3100 || n.Keep != keep {
				t.Fatalf("lease after the take-over: %+v", n)
			}
			if v := b.reportChain("w", next, jobs.Report{Kind: jobs.ReportHandBack, Progress: jobs.Progress{Done: 4100, Value: jobstest.Value(id, 4100)}, RungsFrom: 3, Rungs: jobstest.Checkpoints(id, iterations, keep, 3, 4)}); v != jobs.Kept {
				t.Fatalf("hand-back: %v", v)
			}
			n := b.awaitChain("w")
			if v := b.reportChain("w", n, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: iterations, Value: jobstest.Value(id, iterations)}, RungsFrom: 4, Rungs: jobstest.Checkpoints(id, iterations, keep, 4, 5)}); v != jobs.Kept {
				t.Fatalf("value: %v", v)
			}
			a.start()
			p.awaitSync()
			p.wantCheckpoints(id, 1, 1001, 2001, 3001, 4001, 5001, 6001)

			// A final value with all checkpoints, from a worker without earlier reports.
			whole := enqueue(b)
			n = b.awaitChain("w")
			b.reportChain("w", n, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: iterations, Value: jobstest.Value(whole, iterations)}, Rungs: jobstest.Checkpoints(whole, iterations, keep, 0, 5)})
			p.wantCheckpoints(whole, 1, 1001, 2001, 3001, 4001, 5001, 6001)

			// Cancelled and purged in the middle of the chain.
			for _, purge := range []bool{false, true} {
				mid := enqueue(b)
				n = b.awaitChain("w")
				progress(b, n, 2500, 0, 2)
				p.wantCheckpoints(mid, 1, 1001, 2001)
				if _, err := a.queue.Cancel(t.Context(), []jobs.ID{mid}, purge, jobs.AckDefault); err != nil {
					t.Fatal(err)
				}
				p.await("the end at the home", func() bool { return b.hasRow(mid, jobs.Cancelled) })
				b.reportChain("w", n, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: iterations, Value: jobstest.Value(mid, iterations)}, Rungs: jobstest.Checkpoints(mid, iterations, keep, 0, 5)})
				if purge {
					p.wantCheckpoints(mid)
				} else {
					p.wantCheckpoints(mid, 1, 1001, 2001)
				}
			}
			for _, id := range []jobs.ID{id, whole} {
				if _, err := b.queue.Cancel(t.Context(), []jobs.ID{id}, true, jobs.AckDefault); err != nil {
					t.Fatal(err)
				}
				p.wantCheckpoints(id)
				for _, s := range p.nodes() {
					j, found, err := s.store.Job(t.Context(), id)
					if err != nil || !found || j.Rungs != "" || j.Keep != 0 || !j.Purged {
						t.Errorf("purged, at %s: %+v, %v, %v", s.cfg.Name, j, found, err)
					}
				}
			}
		})
	})
}

// A longer job over the same data resumes from a shorter job's result at either node, unless the
// shorter job was purged.
func TestCache_longerJobResumesFromAShorterOne(t *testing.T) {
	runGossipingPair(t, muteIf(true), func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		const short, long = 20_000, 30_000
		first := jobstest.Fresh(t, short, 0)
		if _, err := a.queue.Enqueue(t.Context(), []jobs.Job{first}, jobs.AckDefault); err != nil {
			t.Fatal(err)
		}
		a.completeChains(1)
		p.await("the result at the peer", func() bool { return b.hasRow(first.ID, jobs.Completed) })
		again := func(s *virtualNode, iterations uint64, keep int) jobs.Job {
			j := jobstest.Fresh(t, iterations, 0)
			j.V1 = first.V1
			j, _ = j.Keeping(keep)
			if _, err := s.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
			return j
		}
		for i, s := range p.nodes() {
			j := again(s, long+uint64(i), 0)
			l := s.awaitChain("w")
			if want := (jobs.Progress{Done: short, Value: jobstest.Value(first.ID, short)}); l.ID != j.ID || l.Start != want {
				t.Errorf("lease at %s: %+v, want a start at %d", s.cfg.Name, l, short)
			}
			for _, at := range p.nodes() {
				p.await("the job at "+at.cfg.Name, func() bool { return at.hasRow(j.ID, jobs.Open) })
				if out, _ := at.requestJSON("GET", "/v1/jobs/"+j.ID.String(), ""); out["resumed_from"] != json.Number("20000") || out["done"] != json.Number("20000") {
					t.Errorf("of %s at %s: %v, want resumed from 20000", s.cfg.Name, at.cfg.Name, out)
				}
			}
			s.reportChain("w", l, jobs.Report{Kind: jobs.ReportFailure, Err: "enough"})
		}
		// Jobs that keep checkpoints, or are no longer than the cached job, start from v1.
		if j := again(a, long, 3); a.viewOf(j.ID).Start().Done != 1 || a.viewOf(j.ID).ResumedFrom != 0 {
			t.Error("a job that keeps checkpoints was not begun at its data")
		}
		if j := again(a, short-1, 0); a.viewOf(j.ID).Start().Done != 1 {
			t.Error("a shorter job was resumed from a longer one")
		}
		if j := again(a, short, 0); a.viewOf(j.ID).Rank != jobs.Completed || a.viewOf(j.ID).ResumedFrom != 0 {
			t.Error("the same work is not answered at once")
		}
		for _, id := range []jobs.ID{first.ID} {
			if _, err := a.queue.Cancel(t.Context(), []jobs.ID{id}, true, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
		}
		p.await("the purge at the peer", func() bool { return b.viewOf(first.ID).Purged })
		for _, s := range p.nodes() {
			if j := again(s, long+9, 0); s.viewOf(j.ID).Start().Done != 1 || s.viewOf(j.ID).ResumedFrom != 0 {
				t.Errorf("at %s a job was resumed from a purged value", s.cfg.Name)
			}
		}
	})
}
