package pairtest

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
)

// TestPairShare: the limit of one client's open jobs holds for both nodes together,
// whichever accepted them. A job that ends at one node makes room at both.
func TestPairShare(t *testing.T) {
	t.Parallel()
	const share = 6
	configure := func(a, b *node.Config) { a.Limits.ClientJobs, b.Limits.ClientJobs = share, share }
	runGossipingPair(t, configure, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		put := func(s *virtualNode, owner string, n int) (ids []jobs.ID, refused int) {
			t.Helper()
			var batch []jobs.Job
			for range n {
				j := jobstest.Fresh(t, 1<<40, 0)
				j.Owner = owner
				batch = append(batch, j)
			}
			out, err := s.queue.Enqueue(t.Context(), batch, jobs.AckDefault)
			if err != nil {
				t.Fatal(err)
			}
			for _, o := range out {
				switch {
				case o.Err == nil:
					ids = append(ids, o.Job.ID)
				case jobs.CodeOf(o.Err) == jobs.CodeLimited:
					refused++
				default:
					t.Errorf("at %s: %v", s.cfg.Name, o.Err)
				}
			}
			return ids, refused
		}
		open := func(owner string, want int64) {
			t.Helper()
			p.await("both count the same", func() bool {
				return a.store.JobTable.OpenOf(owner) == want && b.store.JobTable.OpenOf(owner) == want
			})
		}
		first, _ := put(a, "alice", 4)
		open("alice", 4)
		second, refused := put(b, "alice", 4)
		if len(second) != 2 || refused != 2 {
			t.Errorf("at b beside 4 at a: %d taken, %d refused, want 2 and 2", len(second), refused)
		}
		open("alice", share)
		for _, s := range p.nodes() {
			if ids, _ := put(s, "alice", 1); len(ids) != 0 {
				t.Errorf("at %s a job over the share was taken", s.cfg.Name)
			}
			if ids, _ := put(s, "bob", 2); len(ids) != 2 {
				t.Errorf("at %s bob's were not taken beside a full share of alice's", s.cfg.Name)
			}
		}
		if _, err := b.queue.Cancel(t.Context(), first[:1], false, jobs.AckDefault); err != nil {
			t.Fatal(err)
		}
		if _, err := a.queue.Cancel(t.Context(), second[:1], true, jobs.AckDefault); err != nil {
			t.Fatal(err)
		}
		open("alice", share-2)
		b.shutDown()
		if ids, refused := put(a, "alice", 3); len(ids) != 2 || refused != 1 {
			t.Errorf("at a without b: %d taken, %d refused, want 2 and 1: b's jobs count while it is away", len(ids), refused)
		}
		b.start()
		p.awaitSync()
		open("alice", share)
		if ids, _ := put(b, "alice", 1); len(ids) != 0 {
			t.Error("at b, started again, a job over the share was taken")
		}
	})
}
