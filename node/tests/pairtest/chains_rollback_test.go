package pairtest

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node"
)

// A wrong checkpoint is rolled back at both nodes. Neither a restarted home nor a peer after a
// takeover resumes from the checkpoint, and reports based on the checkpoint are rejected.
func TestPair_rollsBackWrongCheckpointAtBothNodes(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"its home starts again", "the peer takes it over"} {
		t.Run(at, func(t *testing.T) {
			configure := func(a, b *node.Config) { a.AuditRate, b.AuditRate = 1e-9, 1e-9 } // the first reports of each worker are checked
			runGossipingPair(t, configure, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
				j := a.chain(a.enqueueChain(1000, 0, 0))
				p.await("the job at b", func() bool { return b.hasRow(j.ID, jobs.Open) })
				trusted := jobs.Progress{Done: 300, Value: jobstest.ValueAt(j.V1, 300, true)}
				if v := a.reportChain("good", a.awaitChain("good"), jobs.Report{Kind: jobs.ReportHandBack, Progress: trusted}); v != jobs.Kept {
					t.Fatalf("hand-back: %v", v)
				}
				bad := a.awaitChain("bad")
				if bad.Start != trusted {
					t.Fatalf("the second lease begins at %d, want 300", bad.Start.Done)
				}
				a.reportChain("bad", bad, jobs.Report{Kind: jobs.ReportHandBack, Progress: jobs.Progress{Done: 500, Value: jobstest.ValueAt(j.V1, 500, false)}})
				for _, s := range p.nodes() {
					p.await("the row is taken back at "+s.cfg.Name, func() bool {
						now, _, err := s.store.Job(t.Context(), j.ID)
						return err == nil && now.Restarts == 1 && now.Checkpoint == trusted
					})
					// Until then, a restart or a takeover also discards the good worker's progress.
					p.await("the quarantine is enforced at "+s.cfg.Name, func() bool {
						stage, _, err := s.store.Replica.SweepStage(t.Context())
						return err == nil && stage == store.SweepDone
					})
				}
				s := a
				if at == "the peer takes it over" {
					s = b
					a.crash()
				} else {
					a.shutDown()
					a.start()
				}
				l := s.awaitChain("next")
				if l.ID != j.ID || l.Start != trusted {
					t.Fatalf("the next lease begins at %d, want 300, where the good worker stood", l.Start.Done)
				}
				// A late report from a worker that resumed from the wrong checkpoint.
				if v := s.reportChain("late", bad, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: 1000, Value: jobstest.ValueAt(j.V1, 1000, false)}}); v != jobs.Lost {
					t.Errorf("a value from before is %v, want lost", v)
				}
				s.reportChain("next", l, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: 1000, Value: jobstest.ValueAt(j.V1, 1000, true)}})
				if now, _, err := s.store.Job(t.Context(), j.ID); err != nil || now.Rank != jobs.Completed || now.Result != jobstest.ValueAt(j.V1, 1000, true) {
					t.Errorf("the job is %v, %v, want completed with the true value", now.Rank, err)
				}
			})
		})
	}
}
