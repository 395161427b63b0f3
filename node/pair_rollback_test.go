package node

import (
	"testing"
	"testing/synctest"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// A wrong checkpoint is rolled back at both nodes. Neither a restarted home nor a peer after a
// takeover resumes from the checkpoint, and reports based on the checkpoint are rejected.
func TestPair_rollsBackWrongCheckpointAtBothNodes(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"its home starts again", "the peer takes it over"} {
		t.Run(at, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newNodePair(t, false, func(a, b *Config) { a.AuditRate, b.AuditRate = 1e-9, 1e-9 }) // the first reports of each worker are checked
				var j jobs.Job
				d.withLongAckTimeout(func() bool {
					j = jobstest.Fresh(d.t, 1000, 0)
					if _, err := d.a.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
						t.Fatal(err)
					}
					return d.onDisk(d.b, j.ID, jobs.Open)
				})
				lend := func(s *testNode, worker string) (l jobs.Lease) {
					d.until("a lease of "+worker, func() bool {
						got := d.lease(s, worker, 1)
						if len(got) > 0 {
							l = got[0]
						}
						return len(got) > 0
					})
					return l
				}
				trusted := jobs.Progress{Done: 300, Value: jobstest.ValueAt(j.V1, 300, true)}
				if v := d.report(d.a, "good", lend(d.a, "good"), jobs.Report{Kind: jobs.ReportHandBack, Progress: trusted}); v != jobs.Kept {
					t.Fatalf("hand-back: %v", v)
				}
				bad := lend(d.a, "bad")
				if bad.Start != trusted {
					t.Fatalf("the second lease begins at %d, want 300", bad.Start.Done)
				}
				d.report(d.a, "bad", bad, jobs.Report{Kind: jobs.ReportHandBack, Progress: jobs.Progress{Done: 500, Value: jobstest.ValueAt(j.V1, 500, false)}})
				for _, s := range []*testNode{d.a, d.b} {
					d.until("the row is taken back at "+s.cfg.Name, func() bool {
						now, _, err := s.store.Job(t.Context(), j.ID)
						return err == nil && now.Restarts == 1 && now.Checkpoint == trusted
					})
					// Until then, a restart or a takeover also discards the good worker's progress.
					d.until("the quarantine is enforced at "+s.cfg.Name, func() bool {
						stage, _, err := s.store.Replica.SweepStage(t.Context())
						return err == nil && stage == store.SweepDone
					})
				}
				s := d.a
				if at == "the peer takes it over" {
					s = d.b
					d.a.kill()
				} else {
					d.a.stop()
					d.a.start()
				}
				l := lend(s, "next")
				if l.ID != j.ID || l.Start != trusted {
					t.Fatalf("the next lease begins at %d, want 300, where the good worker stood", l.Start.Done)
				}
				// A late report from a worker that resumed from the wrong checkpoint.
				if v := d.report(s, "late", bad, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: 1000, Value: jobstest.ValueAt(j.V1, 1000, false)}}); v != jobs.Lost {
					t.Errorf("a value from before is %v, want lost", v)
				}
				d.report(s, "next", l, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: 1000, Value: jobstest.ValueAt(j.V1, 1000, true)}})
				if now, _, err := s.store.Job(t.Context(), j.ID); err != nil || now.Rank != jobs.Completed || now.Result != jobstest.ValueAt(j.V1, 1000, true) {
					t.Errorf("the job is %v, %v, want completed with the true value", now.Rank, err)
				}
			})
		})
	}
}
