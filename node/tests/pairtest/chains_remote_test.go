package pairtest

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// resumesAt returns the iteration from which a job's next lease at a node would begin.
func (n *virtualNode) resumesAt(id jobs.ID) uint64 {
	v, _, err := n.queue.Find(n.p.ctx, id)
	n.p.must(err)
	return v.Done
}

func TestRemote_eitherNodeAcceptsReports(t *testing.T) {
	tier.Long(t)
	runGossipingPair(t, nil, testEitherNodeAcceptsReports)
}

func testEitherNodeAcceptsReports(t *testing.T, p *virtualPair, a, b *virtualNode) {
	w := jobstest.Far("1")
	ids := a.enqueueChains(6, 1000, jobs.AckBoth)
	var leases []jobs.Lease
	for range ids {
		l, ok := jobstest.LeaseTo(t, a.queue, w)
		if !ok {
			t.Fatal("no lease")
		}
		leases = append(leases, l)
	}
	p.await("both know both nodes", func() bool {
		n, apart := a.queue.Nodes()
		m, there := b.queue.Nodes()
		return !apart && len(n) == 2 && n[0] == "http://"+a.cfg.Advertise && n[1] == "http://"+b.cfg.Advertise && !there && len(m) == 2
	})
	// lost waits for a verdict that depends on the peer or on a pending commit. Until then, the worker
	// keeps the job.
	lost := func(what string, s *virtualNode, w jobs.Worker, l jobs.Lease, done uint64) {
		t.Helper()
		p.await("lost is "+what, func() bool {
			return jobstest.Says(t, s.queue, w, l, jobs.ReportProgress, done, jobs.Value{8}) == jobs.Lost
		})
	}

	// While the job's home node is alive, the peer forwards the reports.
	if v := jobstest.Says(t, b.queue, w, leases[0], jobs.ReportProgress, 500, jobs.Value{5}); v != jobs.Kept {
		t.Errorf("verdict %d at the other node, want kept", v)
	}
	if j, _, err := b.store.Job(t.Context(), ids[0]); err != nil || j.Home != "a" {
		t.Errorf("the job's home is %s, %v, want a", j.Home, err)
	}
	p.await("the home goes on from there", func() bool { return a.resumesAt(ids[0]) == 500 })
	p.await("the other node shows the job at far/1", func() bool {
		v := b.viewOf(ids[0])
		return v.Worker == "far/1" && v.Leased
	})
	lost("a job that the home's worker has", b, jobstest.Far("2"), leases[0], 400)
	if v := jobstest.Says(t, b.queue, jobstest.Far("2"), leases[0], jobs.ReportProgress, 600, jobs.Value{8}); v != jobs.Lost {
		t.Errorf("verdict %d for a worker that lost the job, want lost", v)
	}
	if done := max(a.resumesAt(ids[0]), b.resumesAt(ids[0])); done != 500 {
		t.Errorf("a worker that lost the job moved it to %d iterations, want the 500 of its holder", done)
	}
	if v := jobstest.Says(t, b.queue, w, leases[1], jobs.ReportValue, 1000, jobstest.Value(ids[1], 1000)); v != jobs.Kept {
		t.Errorf("verdict %d on a value at the other node, want kept", v)
	}
	p.await("both have the value", func() bool { return a.hasRow(ids[1], jobs.Completed) && b.hasRow(ids[1], jobs.Completed) })
	lost("a completed job, at home", a, w, leases[1], 500)
	if v := jobstest.Says(t, b.queue, w, leases[2], jobs.ReportHandBack, 300, jobs.Value{3}); v != jobs.Kept {
		t.Errorf("verdict %d on a hand-back at the other node, want kept", v)
	}
	p.await("both resume from the progress handed back", func() bool { return a.resumesAt(ids[2]) == 300 && b.resumesAt(ids[2]) == 300 })
	if _, err := b.queue.Cancel(t.Context(), ids[3:4], false, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	if v := jobstest.Says(t, b.queue, w, leases[3], jobs.ReportProgress, 300, jobs.Value{3}); v != jobs.Withdrawn {
		t.Errorf("verdict %d on a cancelled job at the other node, want withdrawn", v)
	}

	// Once the home is dead the other node grants the lease, and becomes the home.
	a.crash()
	p.await("b counts a as dead", func() bool { return b.pair.MayTakeOver() == "a" })
	if _, apart := b.queue.Nodes(); !apart {
		t.Error("Nodes() says that the two reach each other")
	}
	if v := jobstest.Says(t, b.queue, w, leases[0], jobs.ReportProgress, 700, jobs.Value{7}); v != jobs.Kept {
		t.Errorf("verdict %d on a dead node's job, want kept", v)
	}
	if v := b.viewOf(ids[0]); v.Home != "b" || v.Worker != "far/1" || v.Done != 700 {
		t.Errorf("the job is %+v, want it at home at b, with 700 iterations", v)
	}
	if v := jobstest.Says(t, b.queue, w, leases[4], jobs.ReportHandBack, 400, jobs.Value{4}); v != jobs.Kept {
		t.Errorf("verdict %d on a dead node's job that is handed back, want kept", v)
	}
	if v := jobstest.Says(t, b.queue, w, leases[5], jobs.ReportValue, 1000, jobstest.Value(ids[5], 1000)); v != jobs.Kept {
		t.Errorf("verdict %d on a dead node's job's value, want kept", v)
	}
	got := map[jobs.ID]uint64{}
	p.await("another worker leases the job handed back", func() bool {
		for {
			l, ok := jobstest.LeaseTo(t, b.queue, jobstest.Far("3"))
			if !ok {
				return len(got) >= 2
			}
			got[l.ID] = l.Start.Done
		}
	})
	if len(got) != 2 || got[ids[2]] != 300 || got[ids[4]] != 400 {
		t.Errorf("another worker gets %v, want the two that were handed back, from where they were", got)
	}

	// The former home returns, and replicates the result.
	a.start()
	p.awaitSync()
	if v := jobstest.Says(t, a.queue, w, leases[0], jobs.ReportProgress, 800, jobs.Value{8}); v != jobs.Kept {
		t.Errorf("verdict %d at the old home, want kept", v)
	}
	lost("a job that another has, at the old home", a, w, leases[4], 300)
	if v := jobstest.Says(t, b.queue, w, leases[0], jobs.ReportProgress, 900, jobs.Value{9}); v != jobs.Kept {
		t.Errorf("verdict %d at the new home, want kept", v)
	}
}
