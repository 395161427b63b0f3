package pairtest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/node"
	"workmanager/web/api"
)

// audit returns the verifier's status at a node.
func (n *virtualNode) audit() api.AuditStatus { return n.queue.Stats(time.Now()).Audit }

// A node that recomputes everything finds no error.
func TestAudit_findsNoErrorInCorrectResults(t *testing.T) {
	configure := func(a, b *node.Config) { a.AuditRate, a.Workers = 1, 1 }
	runGossipingPair(t, configure, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		ids := a.enqueueChains(60, 20_000, jobs.AckDefault)
		p.await("all are completed and checked", func() bool {
			for _, id := range ids {
				if !a.hasRow(id, jobs.Completed) {
					return false
				}
			}
			return a.audit().Checked >= 60
		})
		st, err := a.status.Status(t.Context())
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
			runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
				j := a.chain(a.enqueueChain(3000, 0, 0))
				p.await("the job at b", func() bool { return b.hasRow(j.ID, jobs.Open) })
				right := jobstest.ValueAt(j.V1, j.Iterations, true)
				wrong := right
				wrong[0]--
				if larger {
					wrong[0] += 2
				}
				completeAlone := func(s *virtualNode) {
					v := right
					if s.cfg.Name == wrongAt {
						v = wrong
					}
					if _, err := s.store.JobTable.Record(t.Context(), []store.Fact{{ID: j.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Complete(v, at()) }}}); err != nil {
						t.Fatal(err)
					}
				}
				b.shutDown()
				completeAlone(a)
				a.shutDown()
				b.start()
				completeAlone(b)
				b.shutDown()
				a.start()
				b.start()
				p.await("both hold the true value, verified", func() bool {
					for _, s := range p.nodes() {
						if now, _, err := s.store.Job(t.Context(), j.ID); err != nil || now.Result != right || !now.Verified {
							return false
						}
					}
					return true
				})
				p.await("both are done", func() bool {
					return a.audit().Running+b.audit().Running == 0 && len(a.audit().Alarms)+len(b.audit().Alarms) > 0
				})
				heads := [2]jobs.LSeq{a.store.Head(), b.store.Head()}
				p.sleep(500 * time.Millisecond)
				if now := [2]jobs.LSeq{a.store.Head(), b.store.Head()}; now != heads {
					t.Errorf("wrong at %s: the heads went on from %v to %v", wrongAt, heads, now)
				}
			})
		}
	}
}

// The nodes have different values at one iteration. The job is
// rolled back to v1, whatever the rows have, and gets the right result.
func TestAudit_conflictingCheckpointsRestartTheJob(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		j := a.chain(a.enqueueChain(1000, 0, 0))
		p.await("the job at b", func() bool { return b.hasRow(j.ID, jobs.Open) })
		advance := func(s *virtualNode, v jobs.Value) {
			if _, err := s.store.JobTable.Record(t.Context(), []store.Fact{{ID: j.ID, Apply: func(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
				return j.Advance(jobs.Progress{Done: 400, Value: v})
			}}}); err != nil {
				t.Fatal(err)
			}
		}
		b.shutDown()
		advance(a, jobs.Value{9})
		a.shutDown()
		b.start()
		advance(b, jobs.Value{2})
		a.start()
		p.await("the job begins again", func() bool {
			v, _, err := a.queue.Find(t.Context(), j.ID)
			return err == nil && v.Restarts > 0 && v.Done <= 1
		})
		l := a.awaitChain("w") // not before all of the peer's jobs have been read
		if l.Start.Done != 1 {
			t.Fatalf("the lease begins at %d, want at v1", l.Start.Done)
		}
		a.reportChain("w", l, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: 1000, Value: jobstest.ValueAt(j.V1, 1000, true)}})
		// The first node to see the conflict has rolled the row back; the peer may see only the rollback.
		if alarms := a.store.Replica.Disagreements() + b.store.Replica.Disagreements(); !a.hasRow(j.ID, jobs.Completed) || alarms == 0 {
			t.Errorf("completed: %v, alarms of both %d", a.hasRow(j.ID, jobs.Completed), alarms)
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
		runGossipingPair(t, muteIf(mute), func(t *testing.T, p *virtualPair, a, b *virtualNode) {
			w := jobstest.Elsewhere("liar")
			lease := func(s *virtualNode, w jobs.Worker) []jobs.Lease {
				t.Helper()
				l, err := s.queue.Lease(t.Context(), w, jobs.Capacity{Jobs: 1, Iterations: 1 << 60, Wait: time.Millisecond})
				if err != nil && jobs.CodeOf(err) != jobs.CodeUnavailable { // a node is behind after its start
					t.Fatal(err)
				}
				return l
			}
			refused := func(s *virtualNode) bool {
				p.await("the node may lease", s.pair.MayLease)
				return s.queue.Instructions(w).Quarantined != "" && len(lease(s, w)) == 0
			}
			ids := a.enqueueChains(1, 1000, jobs.AckDefault)
			var l jobs.Lease
			p.await("a lease", func() bool {
				got := lease(a, w)
				if len(got) == 1 {
					l = got[0]
				}
				return len(got) == 1
			})
			say := func(worker string, right bool) {
				t.Helper()
				if _, err := a.queue.Report(t.Context(), jobstest.Elsewhere(worker), []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue,
					Progress: jobs.Progress{Done: l.Iterations, Value: jobstest.ValueAt(l.V1, l.Iterations, right)}}}); err != nil {
					t.Fatal(err)
				}
			}
			say("liar", false)
			say("honest", true)
			p.await("the true value at both", func() bool {
				return a.viewOf(ids[0]).Verified && b.viewOf(ids[0]).Verified && b.viewOf(ids[0]).Result == jobstest.ValueAt(l.V1, 1000, true)
			})
			a.enqueueChains(4, 1<<40, jobs.AckDefault)
			b.enqueueChains(4, 1<<40, jobs.AckDefault)
			both := func(what string) {
				t.Helper()
				p.await(what, func() bool { return refused(a) && refused(b) })
				for _, s := range p.nodes() {
					out, res := s.requestJSON("GET", "/v1/quarantine", "")
					if text := fmt.Sprint(out); res.StatusCode != 200 || !strings.Contains(text, "worker:liar") || !strings.Contains(text, "node:a") {
						t.Errorf("%s: at %s the list is %d %s", what, s.cfg.Name, res.StatusCode, text)
					}
				}
			}
			both("refused at both")
			a.shutDown()
			b.shutDown()
			b.start()
			p.await("refused at the other node, which is alone", func() bool { return refused(b) })
			a.start()
			p.awaitSync()
			both("refused at both after both were started again")

			// Lifted at the node that did not find the error, while the other is away.
			a.shutDown()
			out, res := b.requestJSON("POST", "/v1/quarantine?do=lift&worker=liar&reason=mended", "")
			var list api.QuarantineList
			if text, err := json.Marshal(out); err != nil || json.Unmarshal(text, &list) != nil || res.StatusCode != 200 || list.Replicated || list.Quarantines[0].State != api.StateLifted {
				t.Errorf("lifted: %d %+v", res.StatusCode, list)
			}
			p.await("it works there", func() bool { return len(lease(b, w)) == 1 })
			a.start()
			p.await("it works at the other", func() bool { return len(lease(a, w)) == 1 })
			p.awaitSync()
			if out, _ := a.requestJSON("GET", "/v1/quarantine", ""); out["replicated"] != true {
				t.Errorf("both hold the same: %v", out)
			}
			if out, res := a.requestJSON("POST", "/v1/quarantine?do=lift&worker=liar", ""); res.StatusCode != 404 {
				t.Errorf("lifted twice: %d %v", res.StatusCode, out)
			}

			// Both nodes change the quarantine while disconnected: the later or the safer change wins.
			b.shutDown()
			for _, do := range []string{"add", "lift", "add"} {
				if out, res := a.requestJSON("POST", "/v1/quarantine?worker=liar&do="+do, ""); res.StatusCode != 200 {
					t.Fatalf("%s: %d %v", do, res.StatusCode, out)
				}
			}
			a.shutDown()
			b.start()
			for _, do := range []string{"add", "lift"} {
				if out, res := b.requestJSON("POST", "/v1/quarantine?worker=liar&do="+do, ""); res.StatusCode != 200 {
					t.Fatalf("%s: %d %v", do, res.StatusCode, out)
				}
			}
			a.start()
			p.await("quarantined at both", func() bool { return refused(a) && refused(b) })
		})
	})
}
