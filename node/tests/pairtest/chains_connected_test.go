package pairtest

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
)

// TestPair runs the operations of two connected nodes.
func TestPair(t *testing.T) {
	t.Parallel()
	eachGossip(t, func(t *testing.T, mute bool) {
		each := func(name string, f func(t *testing.T, p *virtualPair, here, other *virtualNode)) {
			t.Run(name+"_at_a", func(t *testing.T) {
				runGossipingPair(t, muteIf(mute), func(t *testing.T, p *virtualPair, a, b *virtualNode) { f(t, p, a, b) })
			})
			t.Run(name+"_at_b", func(t *testing.T) {
				runGossipingPair(t, muteIf(mute), func(t *testing.T, p *virtualPair, a, b *virtualNode) { f(t, p, b, a) })
			})
		}

		each("enqueue_is_both", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			for _, ack := range []jobs.Ack{jobs.AckDefault, jobs.AckBoth} {
				out, err := here.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(t, 1<<40, 0), jobstest.Fresh(t, 1, 0), jobstest.Fresh(t, 1<<40, 0)}, ack)
				if err != nil {
					t.Fatal(err)
				}
				for _, o := range out {
					if !o.Durability.Both {
						t.Errorf("ack=%q: durability %+v, want both", ack, o.Durability)
					}
					if !other.hasRow(o.Job.ID, o.Job.Rank) {
						t.Errorf("ack=%q: job %s is both, and not at the other node", ack, o.Job.ID)
					}
					if v := here.viewOf(o.Job.ID); !v.Durability.Both {
						t.Errorf("ack=%q: job %s is shown as %+v", ack, o.Job.ID, v.Durability)
					}
				}
			}
		})

		each("enqueue_local_is_not_waited_for", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			j := jobstest.Fresh(t, 1<<40, 0)
			out, err := here.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckLocal)
			if err != nil || out[0].Durability.Both && out[0].Durability.Reason != "" || !out[0].Durability.Both && out[0].Durability.Reason == "" {
				t.Errorf("Enqueue(ack=local) = %+v, %v", out, err)
			}
			p.await("the job follows by itself", func() bool { return other.hasRow(j.ID, jobs.Open) })
			v, err := here.queue.JobReplicated(t.Context(), j.ID, 20*time.Second)
			if err != nil || !v.Durability.Both {
				t.Errorf("JobReplicated = %+v, %v, want both", v.Durability, err)
			}
		})

		each("results_on_both", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			ids := here.enqueueChains(3, 1000, jobs.AckDefault)
			here.completeChains(3)
			for _, id := range ids {
				p.await("result at the other node", func() bool { return other.hasRow(id, jobs.Completed) })
				x, y := here.viewOf(id), other.viewOf(id)
				if !x.Job.Equal(y.Job) || x.Result != jobstest.Value(id, 1000) || y.Done != 1000 {
					t.Errorf("job %s: %+v here, %+v at the other node", id, x.Job, y.Job)
				}
				for _, s := range []*virtualNode{here, other} {
					got, err := s.queue.Pull(t.Context(), 100)
					if err != nil || !hasResult(got, id) {
						t.Errorf("the newest results at %s lack %s: %v", s.cfg.Name, id, err)
					}
				}
			}
		})

		each("the_other_node_shows_lease_and_progress", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			id := here.enqueueChains(1, 1<<40, jobs.AckDefault)[0]
			p.await("the job at the other node", func() bool { return other.hasRow(id, jobs.Open) })
			if v := other.viewOf(id); v.State() != jobs.StateQueued {
				t.Errorf("state %s before a lease", v.State())
			}
			l := here.mustLeaseChains("w", 1)
			if len(l) != 1 {
				t.Fatalf("%d leases", len(l))
			}
			if len(other.mustLeaseChains("w2", 1)) != 0 {
				t.Error("the other node leases a job of a home that is alive")
			}
			here.reportChain("w", l[0], jobs.Report{Progress: jobs.Progress{Done: 12345, Value: jobs.Value{1}}, Rate: 99})
			p.await("lease and progress at the other node", func() bool {
				v := other.viewOf(id)
				return v.State() == jobs.StateLeased && v.Done == 12345 && v.Rate == 99 && v.Worker == "w"
			})
		})

		each("cancel_at_the_other_node_stops_the_run", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			id := here.enqueueChains(1, 1<<40, jobs.AckDefault)[0]
			l := here.mustLeaseChains("w", 1)
			p.await("the job at the other node", func() bool { return other.hasRow(id, jobs.Open) })
			if out, err := other.queue.Cancel(t.Context(), []jobs.ID{id}, false, jobs.AckDefault); err != nil || out[0].Err != nil || out[0].Job.Rank != jobs.Cancelled {
				t.Fatalf("Cancel at the other node = %+v, %v", out, err)
			}
			p.await("the cancellation at its home", func() bool { return here.hasRow(id, jobs.Cancelled) })
			p.await("the lease withdrawn", func() bool {
				return here.reportChain("w", l[0], jobs.Report{Progress: jobs.Progress{Done: 2, Value: jobs.Value{1}}}) != jobs.Kept
			})
		})

		each("purge_at_the_other_node", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			open := here.enqueueChains(2, 1000, jobs.AckDefault)
			done := here.completeChains(1)[0]
			for _, id := range open {
				p.await("the jobs at the other node", func() bool {
					_, found, err := other.store.Job(t.Context(), id)
					return err == nil && found
				})
			}
			p.await("the result at the other node", func() bool { return other.hasRow(done, jobs.Completed) })
			if out, err := other.queue.Cancel(t.Context(), open, true, jobs.AckDefault); err != nil || out[0].Err != nil || out[1].Err != nil {
				t.Fatalf("purge at the other node = %+v, %v", out, err)
			}
			for _, id := range open {
				p.await("erased at its home", func() bool { return here.viewOf(id).Purged })
				for _, s := range []*virtualNode{here, other} {
					if v := s.viewOf(id); !v.Purged || v.V1 != (jobs.Value{}) || v.Result != (jobs.Value{}) {
						t.Errorf("job %s at %s is not erased: %+v", id, s.cfg.Name, v.Job)
					}
				}
			}
			if l := here.mustLeaseChains("w", 5); len(l) != 0 {
				t.Errorf("%d leases of erased jobs", len(l))
			}
		})

		each("unknown_is_404", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			_, err := here.queue.Job(t.Context(), jobstest.Fresh(t, 5, 0).ID, 0)
			if jobs.CodeOf(err) != jobs.CodeNotFound {
				t.Errorf("Job of an unknown ID: %v, want not found", err)
			}
		})

		each("same_key_at_both", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			key := "key-" + here.cfg.Name
			first, res := here.enqueueWithKey(key, 5000, "data")
			second, again := other.enqueueWithKey(key, 5000, "data")
			if res.StatusCode/100 != 2 || again.StatusCode/100 != 2 || first != second {
				t.Errorf("one key at both nodes: %d %v and %d %v, want one ID", res.StatusCode, first, again.StatusCode, second)
			}
			p.await("one row at one home", func() bool {
				id, err := jobs.ParseID(first)
				if err != nil {
					t.Fatal(err)
				}
				x, y := here.viewOf(id), other.viewOf(id)
				return x.Home == y.Home && x.Home != "" && x.Job.Equal(y.Job)
			})
			if _, res := other.enqueueWithKey(key, 5000, "other data"); res.StatusCode != http.StatusConflict {
				t.Errorf("one key with other data at the other node: %d, want 409", res.StatusCode)
			}
		})

		each("same_key_at_both_at_once", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			var all sync.WaitGroup
			ids := make([]string, 20)
			for i := range ids {
				s := []*virtualNode{here, other}[i%2]
				all.Go(func() {
					id, res := s.enqueueWithKey(fmt.Sprintf("at-once-%s-%d", here.cfg.Name, i/10), 7000, "data")
					if res.StatusCode/100 != 2 {
						t.Errorf("at %s: status %d", s, res.StatusCode)
					}
					ids[i] = id
				})
			}
			all.Wait()
			for i, s := range ids {
				if s != ids[i/10*10] {
					t.Errorf("one key: jobs %s and %s", s, ids[i/10*10])
				}
				id, err := jobs.ParseID(s)
				if err != nil {
					t.Fatal(err)
				}
				p.await("equal rows", func() bool { return here.viewOf(id).Job.Equal(other.viewOf(id).Job) })
			}
			// Only the home keeps the job for a worker.
			for _, s := range []*virtualNode{here, other} {
				for _, l := range s.mustLeaseChains("w", 1000) {
					if home := s.viewOf(l.ID).Home; home != s.cfg.Name {
						t.Errorf("node %s leases job %s, whose home is %s", s.cfg.Name, l.ID, home)
					}
				}
			}
		})

		each("steal_by_a_worker_where_nothing_is", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			ids := other.enqueueChains(20, 1<<40, jobs.AckDefault) // no worker is connected
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			got, err := here.queue.Lease(ctx, jobs.Worker{Name: "thief", Cores: 1}, jobs.Capacity{Jobs: 1, Iterations: 1 << 60, Wait: 20 * time.Second})
			if err != nil || len(got) != 1 {
				t.Fatalf("Lease where nothing is, with 20 jobs waiting at the other node = %d, %v", len(got), err)
			}
			p.await("the home moved at both", func() bool {
				return here.viewOf(got[0].ID).Home == here.cfg.Name && other.viewOf(got[0].ID).Home == here.cfg.Name
			})
			p.await("it counts as stolen", func() bool { return here.pair.Peer().Counters.Stolen > 0 })
			for _, id := range ids {
				p.await("one home for each job", func() bool { return here.viewOf(id).Home == other.viewOf(id).Home })
			}
		})

		each("consume_over_both", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			here.enqueueChains(3, 1000, jobs.AckDefault)
			x := here.completeChains(3)
			other.enqueueChains(4, 1000, jobs.AckDefault)
			y := other.completeChains(4)
			p.awaitCompleted(append(x, y...))
			out, dur, err := here.queue.Consume(t.Context(), 5, "")
			if err != nil || len(out) != 5 {
				t.Fatalf("Consume(5) = %d, %+v, %v", len(out), dur, err)
			}
			rest, _, err := other.queue.Consume(t.Context(), 10, "")
			if err != nil || len(rest) != 2 {
				t.Fatalf("Consume(10) of the rest at the other node = %d, %v, want 2", len(rest), err)
			}
			seen := map[jobs.ID]int{}
			for _, r := range append(out, rest...) {
				seen[r.ID]++
				if r.Value != jobstest.Value(r.ID, 1000) {
					t.Errorf("result %s: %s", r.ID, r.Value)
				}
			}
			for _, id := range append(x, y...) {
				if seen[id] != 1 {
					t.Errorf("result %s handed out %d times", id, seen[id])
				}
			}
		})

		each("consume_with_a_key", func(t *testing.T, p *virtualPair, here, other *virtualNode) {
			here.enqueueChains(3, 1000, jobs.AckDefault)
			x := here.completeChains(3)
			other.enqueueChains(4, 1000, jobs.AckDefault)
			y := other.completeChains(4)
			p.awaitCompleted(append(x, y...))
			key := "consume-" + here.cfg.Name
			first, _, err := here.queue.Consume(t.Context(), 5, key)
			if err != nil || len(first) != 5 {
				t.Fatalf("Consume(5) = %d, %v", len(first), err)
			}
			for _, s := range []*virtualNode{here, other, here, other} {
				again, _, err := s.queue.Consume(t.Context(), 5, key)
				if err != nil || !sameResults(first, again) {
					t.Errorf("the key again at %s: %d results (%v), want the same %d", s.cfg.Name, len(again), err, len(first))
				}
			}
			rest, _, err := other.queue.Consume(t.Context(), 10, key+"-2")
			if err != nil || len(rest) != 2 {
				t.Errorf("another key gets %d, %v, want the other 2", len(rest), err)
			}
			for _, r := range rest {
				if hasResult(first, r.ID) {
					t.Errorf("result %s handed out under two keys", r.ID)
				}
			}
		})
	})
}

// TestPair_computes: real workers at one node compute the jobs of both.
func TestPair_computes(t *testing.T) {
	t.Parallel()
	eachGossip(t, func(t *testing.T, mute bool) {
		configure := func(a, b *node.Config) { a.GossipMuted, b.GossipMuted, b.Workers = mute, mute, 1 }
		runGossipingPair(t, configure, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
			var ids []jobs.ID
			for range 10 {
				ids = append(ids, a.enqueueChains(5, 20_000, jobs.AckDefault)...)
				ids = append(ids, b.enqueueChains(5, 20_000, jobs.AckDefault)...)
			}
			p.awaitCompleted(ids)
			for _, id := range ids {
				if x, y := a.viewOf(id), b.viewOf(id); !x.Job.Equal(y.Job) && x.Result != y.Result {
					t.Errorf("job %s differs: %+v and %+v", id, x.Job, y.Job)
				}
			}
			if b.pair.Peer().Counters.Stolen == 0 {
				t.Error("nothing was stolen from the node without workers")
			}
		})
	})
}
