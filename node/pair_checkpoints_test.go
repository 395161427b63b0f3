package node

import (
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// chain returns a job's checkpoints as a node's API shows them.
func (d *nodePair) chain(s *testNode, id jobs.ID) []string {
	d.t.Helper()
	out, status := d.http(s, "GET", "/v1/jobs/"+id.String()+"/checkpoints", "", "")
	if status != 200 {
		d.t.Fatalf("GET checkpoints of %v at %s: %d", id, s.cfg.Name, status)
	}
	var list []string
	for _, c := range out["checkpoints"].([]any) {
		c := c.(map[string]any)
		list = append(list, fmt.Sprint(c["done"], " ", c["value"]))
	}
	return list
}

func (d *nodePair) wantChain(id jobs.ID, at ...uint64) {
	d.t.Helper()
	var want []string
	for _, n := range at {
		want = append(want, fmt.Sprint(n, " ", jobstest.Value(id, n)))
	}
	for _, s := range []*testNode{d.a, d.b} {
		if s.ended == nil {
			continue
		}
		var got []string
		d.until(fmt.Sprintf("%d checkpoints at %s", len(want), s.cfg.Name), func() bool { got = d.chain(s, id); return len(got) == len(want) })
		if fmt.Sprint(got) != fmt.Sprint(want) {
			d.t.Errorf("checkpoints at %s: %v, want %v", s.cfg.Name, got, want)
		}
	}
}

// leaseOne leases one job.
func (d *nodePair) leaseOne(s *testNode) (l jobs.Lease) {
	d.t.Helper()
	d.until("a lease at "+s.cfg.Name, func() bool {
		got := d.lease(s, "w", 1)
		if len(got) > 0 {
			l = got[0]
		}
		return len(got) > 0
	})
	return l
}

// The checkpoints of a job are replicated, survive the death of the job's home node, are continued
// by the peer, are complete at the end, and are erased by a purge.
func TestPair_checkpointsSurviveTakeover(t *testing.T) {
	tier.Long(t)
	eachGossip(t, func(t *testing.T, mute bool) {
		d := newLoopbackPair(t, mute, func(a, b *Config) {
			a.CheckpointInterval, b.CheckpointInterval = 100*time.Millisecond, 100*time.Millisecond
		})
		const iterations, keep = 6001, 5
		enqueue := func(s *testNode) jobs.ID {
			j, err := jobstest.Fresh(d.t, iterations, 0).Keeping(keep)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
			return j.ID
		}
		progress := func(s *testNode, l jobs.Lease, done uint64, from, to int) {
			d.until("a checkpoint on the disk", func() bool {
				v := d.report(s, "w", l, jobs.Report{Progress: jobs.Progress{Done: done, Value: jobstest.Value(l.ID, done)}, RungsFrom: from, Rungs: jobstest.Checkpoints(l.ID, iterations, keep, from, to)})
				if v != jobs.Kept {
					t.Fatalf("progress: verdict %v", v)
				}
				j, _, err := s.store.Job(t.Context(), l.ID)
				return err == nil && j.Checkpoint.Done == done
			})
		}
		id := enqueue(d.a)
		l := d.leaseOne(d.a)
		if l.ID != id || l.Keep != keep {
			t.Fatalf("lease %+v", l)
		}
		progress(d.a, l, 1500, 0, 1)
		d.wantChain(id, 1, 1001)
		progress(d.a, l, 3100, 1, 3)
		d.wantChain(id, 1, 1001, 2001, 3001)

		d.until("the checkpoint on the disk of b, which until now may have asked a", func() bool {
			j, _, err := d.b.store.Job(t.Context(), id)
			return err == nil && j.Checkpoint.Done == 3100
		})
		d.a.kill()
		next := d.leaseOne(d.b)
		if n := next; n.ID != id || n.Start.Done != 3100 || n.Keep != keep {
			t.Fatalf("lease after the take-over: %+v", n)
		}
		if v := d.report(d.b, "w", next, jobs.Report{Kind: jobs.ReportHandBack, Progress: jobs.Progress{Done: 4100, Value: jobstest.Value(id, 4100)}, RungsFrom: 3, Rungs: jobstest.Checkpoints(id, iterations, keep, 3, 4)}); v != jobs.Kept {
			t.Fatalf("hand-back: %v", v)
		}
		n := d.leaseOne(d.b)
		if v := d.report(d.b, "w", n, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: iterations, Value: jobstest.Value(id, iterations)}, RungsFrom: 4, Rungs: jobstest.Checkpoints(id, iterations, keep, 4, 5)}); v != jobs.Kept {
			t.Fatalf("value: %v", v)
		}
		d.a.start()
		d.synced()
		d.wantChain(id, 1, 1001, 2001, 3001, 4001, 5001, 6001)

		// A final value with all checkpoints, from a worker without earlier reports.
		whole := enqueue(d.b)
		n = d.leaseOne(d.b)
		d.report(d.b, "w", n, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: iterations, Value: jobstest.Value(whole, iterations)}, Rungs: jobstest.Checkpoints(whole, iterations, keep, 0, 5)})
		d.wantChain(whole, 1, 1001, 2001, 3001, 4001, 5001, 6001)

		// Cancelled and purged in the middle of the chain.
		for _, purge := range []bool{false, true} {
			mid := enqueue(d.b)
			n = d.leaseOne(d.b)
			progress(d.b, n, 2500, 0, 2)
			d.wantChain(mid, 1, 1001, 2001)
			if _, err := d.a.queue.Cancel(t.Context(), []jobs.ID{mid}, purge, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
			d.until("the end at the home", func() bool { return d.onDisk(d.b, mid, jobs.Cancelled) })
			d.report(d.b, "w", n, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: iterations, Value: jobstest.Value(mid, iterations)}, Rungs: jobstest.Checkpoints(mid, iterations, keep, 0, 5)})
			if purge {
				d.wantChain(mid)
			} else {
				d.wantChain(mid, 1, 1001, 2001)
			}
		}
		for _, id := range []jobs.ID{id, whole} {
			if _, err := d.b.queue.Cancel(t.Context(), []jobs.ID{id}, true, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
			d.wantChain(id)
			for _, s := range []*testNode{d.a, d.b} {
				j, found, err := s.store.Job(t.Context(), id)
				if err != nil || !found || j.Rungs != "" || j.Keep != 0 || !j.Purged {
					t.Errorf("purged, at %s: %+v, %v, %v", s.cfg.Name, j, found, err)
				}
			}
		}
	})
}

// A longer job over the same data resumes from a shorter job's result at either node, unless the
// shorter job was purged.
func TestCache_longerJobResumesFromAShorterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, true, nil)
		const short, long = 20_000, 30_000
		first := jobstest.Fresh(d.t, short, 0)
		if _, err := d.a.queue.Enqueue(t.Context(), []jobs.Job{first}, jobs.AckDefault); err != nil {
			t.Fatal(err)
		}
		d.complete(d.a, 1)
		d.until("the result at the peer", func() bool { return d.onDisk(d.b, first.ID, jobs.Completed) })
		again := func(s *testNode, iterations uint64, keep int) jobs.Job {
			j := jobstest.Fresh(d.t, iterations, 0)
			j.V1 = first.V1
			j, _ = j.Keeping(keep)
			if _, err := s.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
			return j
		}
		for i, s := range []*testNode{d.a, d.b} {
			j := again(s, long+uint64(i), 0)
			l := d.leaseOne(s)
			if want := (jobs.Progress{Done: short, Value: jobstest.Value(first.ID, short)}); l.ID != j.ID || l.Start != want {
				t.Errorf("lease at %s: %+v, want a start at %d", s.cfg.Name, l, short)
			}
			for _, at := range []*testNode{d.a, d.b} {
				d.until("the job at "+at.cfg.Name, func() bool { return d.onDisk(at, j.ID, jobs.Open) })
				if out, _ := d.http(at, "GET", "/v1/jobs/"+j.ID.String(), "", ""); out["resumed_from"] != json.Number("20000") || out["done"] != json.Number("20000") {
					t.Errorf("of %s at %s: %v, want resumed from 20000", s.cfg.Name, at.cfg.Name, out)
				}
			}
			d.report(s, "w", l, jobs.Report{Kind: jobs.ReportFailure, Err: "enough"})
		}
		// Jobs that keep checkpoints, or are no longer than the cached job, start from v1.
		if j := again(d.a, long, 3); d.view(d.a, j.ID).Start().Done != 1 || d.view(d.a, j.ID).ResumedFrom != 0 {
			t.Error("a job that keeps checkpoints was not begun at its data")
		}
		if j := again(d.a, short-1, 0); d.view(d.a, j.ID).Start().Done != 1 {
			t.Error("a shorter job was resumed from a longer one")
		}
		if j := again(d.a, short, 0); d.view(d.a, j.ID).Rank != jobs.Completed || d.view(d.a, j.ID).ResumedFrom != 0 {
			t.Error("the same work is not answered at once")
		}
		for _, id := range []jobs.ID{first.ID} {
			if _, err := d.a.queue.Cancel(t.Context(), []jobs.ID{id}, true, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
		}
		d.until("the purge at the peer", func() bool { return d.view(d.b, first.ID).Purged })
		for _, s := range []*testNode{d.a, d.b} {
			if j := again(s, long+9, 0); d.view(s, j.ID).Start().Done != 1 || d.view(s, j.ID).ResumedFrom != 0 {
				t.Errorf("at %s a job was resumed from a purged value", s.cfg.Name)
			}
		}
	})
}
