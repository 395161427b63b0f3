package node

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// audit returns the verifier's status at a node.
func (s *testNode) audit() api.AuditStatus { return s.queue.Stats(time.Now()).Audit }

// A node that recomputes everything finds no error.
func TestAudit_findsNoErrorInCorrectResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, func(a, b *Config) { a.AuditRate, a.Workers = 1, 1 })
		ids := d.enqueue(d.a, 60, 20_000, jobs.AckDefault)
		d.until("all are completed and checked", func() bool {
			for _, id := range ids {
				if !d.onDisk(d.a, id, jobs.Completed) {
					return false
				}
			}
			return d.a.audit().Checked >= 60
		})
		st, err := d.a.status.Status(t.Context())
		if err != nil || st.Alarms != 0 || len(st.Audit.Quarantined) != 0 || st.Audit.Wrong != 0 {
			t.Errorf("status says %+v, %v", st.Audit, err)
		}
	})
}

// The nodes completed a job with different values while disconnected. Both get the correct value,
// and then stop recomputing.
func TestAudit_resolvesDifferentValuesAfterAPartition(t *testing.T) {
	tier.Long(t)
	for _, wrongAt := range []string{"a", "b"} {
		for _, larger := range []bool{false, true} { // the merge keeps the smaller value
			d := newLoopbackPair(t, false, nil)
			var j jobs.Job
			d.withLongAckTimeout(func() bool {
				j = jobstest.Fresh(d.t, 3000, 0)
				_, err := d.a.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault)
				if err != nil {
					t.Fatal(err)
				}
				return d.onDisk(d.b, j.ID, jobs.Open)
			})
			right := jobstest.ValueAt(j.V1, j.Iterations, true)
			wrong := right
			wrong[0]--
			if larger {
				wrong[0] += 2
			}
			end := func(s, other *testNode, name string) {
				other.stop()
				v := right
				if name == wrongAt {
					v = wrong
				}
				if _, err := s.store.JobTable.Record(t.Context(), []store.Fact{{ID: j.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Complete(v, at()) }}}); err != nil {
					t.Fatal(err)
				}
				s.stop()
				other.start()
			}
			end(d.a, d.b, "a")
			end(d.b, d.a, "b")
			d.b.start()
			d.until("both hold the true value, verified", func() bool {
				for _, s := range []*testNode{d.a, d.b} {
					if now, _, err := s.store.Job(t.Context(), j.ID); err != nil || now.Result != right || !now.Verified {
						return false
					}
				}
				return true
			})
			d.until("both are done", func() bool {
				return d.a.audit().Running+d.b.audit().Running == 0 && len(d.a.audit().Alarms)+len(d.b.audit().Alarms) > 0
			})
			heads := [2]jobs.LSeq{d.a.store.Head(), d.b.store.Head()}
			from := time.Now()
			d.until("half a second is over", func() bool { return time.Since(from) > 500*time.Millisecond })
			if now := [2]jobs.LSeq{d.a.store.Head(), d.b.store.Head()}; now != heads {
				t.Errorf("wrong at %s: the heads went on from %v to %v", wrongAt, heads, now)
			}
			d.a.stop()
			d.b.stop()
		}
	}
}

// The nodes have different values at one iteration. The job is
// rolled back to v1, whatever the rows have, and gets the right result.
func TestAudit_conflictingCheckpointsRestartTheJob(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, nil)
		var j jobs.Job
		d.withLongAckTimeout(func() bool {
			j = jobstest.Fresh(d.t, 1000, 0)
			if _, err := d.a.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
			return d.onDisk(d.b, j.ID, jobs.Open)
		})
		advance := func(s *testNode, v jobs.Value) {
			if _, err := s.store.JobTable.Record(t.Context(), []store.Fact{{ID: j.ID, Apply: func(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
				return j.Advance(jobs.Progress{Done: 400, Value: v})
			}}}); err != nil {
				t.Fatal(err)
			}
		}
		d.b.stop()
		advance(d.a, jobs.Value{9})
		d.a.stop()
		d.b.start()
		advance(d.b, jobs.Value{2})
		d.a.start()
		d.until("the job begins again", func() bool {
			v, _, err := d.a.queue.Find(t.Context(), j.ID)
			return err == nil && v.Restarts > 0 && v.Done <= 1
		})
		var l []jobs.Lease
		d.until("it is given", func() bool { // not before all of the peer's jobs have been read
			l = d.lease(d.a, "w", 1)
			return len(l) == 1
		})
		if l[0].Start.Done != 1 {
			t.Fatalf("the lease begins at %d, want at v1", l[0].Start.Done)
		}
		d.report(d.a, "w", l[0], jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: 1000, Value: jobstest.ValueAt(j.V1, 1000, true)}})
		// The first node to see the conflict has rolled the row back; the peer may see only the rollback.
		if alarms := d.a.store.Replica.Disagreements() + d.b.store.Replica.Disagreements(); !d.onDisk(d.a, j.ID, jobs.Completed) || alarms == 0 {
			t.Errorf("completed: %v, alarms of both %d", d.onDisk(d.a, j.ID, jobs.Completed), alarms)
		}
	})
}

// A worker quarantined at one node gets no jobs at the peer either, even after restarts and a
// disconnection. Lifting the quarantine at one node applies to both.
//
// Guarantee: wrong-values.
func TestQuarantine_appliesAtBothNodes(t *testing.T) {
	tier.Long(t)
	eachGossip(t, func(t *testing.T, mute bool) {
		d := newLoopbackPair(t, mute, nil)
		w := jobstest.Elsewhere("liar")
		lease := func(s *testNode, w jobs.Worker) []jobs.Lease {
			t.Helper()
			l, err := s.queue.Lease(t.Context(), w, jobs.Capacity{Jobs: 1, Iterations: 1 << 60, Wait: time.Millisecond})
			if err != nil && jobs.CodeOf(err) != jobs.CodeUnavailable { // a node is behind after its start
				t.Fatal(err)
			}
			return l
		}
		refused := func(s *testNode) bool {
			d.until("the node may lease", s.pair.MayLease)
			return s.queue.Instructions(w).Quarantined != "" && len(lease(s, w)) == 0
		}
		ids := d.enqueue(d.a, 1, 1000, jobs.AckDefault)
		var l jobs.Lease
		d.until("a lease", func() bool {
			got := lease(d.a, w)
			if len(got) == 1 {
				l = got[0]
			}
			return len(got) == 1
		})
		say := func(worker string, right bool) {
			t.Helper()
			if _, err := d.a.queue.Report(t.Context(), jobstest.Elsewhere(worker), []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue,
				Progress: jobs.Progress{Done: l.Iterations, Value: jobstest.ValueAt(l.V1, l.Iterations, right)}}}); err != nil {
				t.Fatal(err)
			}
		}
		say("liar", false)
		say("honest", true)
		d.until("the true value at both", func() bool {
			return d.view(d.a, ids[0]).Verified && d.view(d.b, ids[0]).Verified && d.view(d.b, ids[0]).Result == jobstest.ValueAt(l.V1, 1000, true)
		})
		d.enqueue(d.a, 4, 1<<40, jobs.AckDefault)
		d.enqueue(d.b, 4, 1<<40, jobs.AckDefault)
		both := func(what string) {
			t.Helper()
			d.until(what, func() bool { return refused(d.a) && refused(d.b) })
			for _, s := range []*testNode{d.a, d.b} {
				out, status := d.http(s, "GET", "/v1/quarantine", "", "")
				if text := fmt.Sprint(out); status != 200 || !strings.Contains(text, "worker:liar") || !strings.Contains(text, "node:a") {
					t.Errorf("%s: at %s the list is %d %s", what, s.cfg.Name, status, text)
				}
			}
		}
		both("refused at both")
		d.a.stop()
		d.b.stop()
		d.b.start()
		d.until("refused at the other node, which is alone", func() bool { return refused(d.b) })
		d.a.start()
		d.synced()
		both("refused at both after both were started again")

		// Lifted at the node that did not find the error, while the other is away.
		d.a.stop()
		out, status := d.http(d.b, "POST", "/v1/quarantine?do=lift&worker=liar&reason=mended", "", "")
		var list api.QuarantineList
		if b, err := json.Marshal(out); err != nil || json.Unmarshal(b, &list) != nil || status != 200 || list.Replicated || list.Quarantines[0].State != api.StateLifted {
			t.Errorf("lifted: %d %+v", status, list)
		}
		d.until("it works there", func() bool { return len(lease(d.b, w)) == 1 })
		d.a.start()
		d.until("it works at the other", func() bool { return len(lease(d.a, w)) == 1 })
		d.synced()
		if out, _ := d.http(d.a, "GET", "/v1/quarantine", "", ""); out["replicated"] != true {
			t.Errorf("both hold the same: %v", out)
		}
		if out, status := d.http(d.a, "POST", "/v1/quarantine?do=lift&worker=liar", "", ""); status != 404 {
			t.Errorf("lifted twice: %d %v", status, out)
		}

		// Both nodes change the quarantine while disconnected: the later or the safer change wins.
		d.b.stop()
		for _, do := range []string{"add", "lift", "add"} {
			if out, status := d.http(d.a, "POST", "/v1/quarantine?worker=liar&do="+do, "", ""); status != 200 {
				t.Fatalf("%s: %d %v", do, status, out)
			}
		}
		d.a.stop()
		d.b.start()
		for _, do := range []string{"add", "lift"} {
			if out, status := d.http(d.b, "POST", "/v1/quarantine?worker=liar&do="+do, "", ""); status != 200 {
				t.Fatalf("%s: %d %v", do, status, out)
			}
		}
		d.a.start()
		d.until("quarantined at both", func() bool { return refused(d.a) && refused(d.b) })
	})
}
