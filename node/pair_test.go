package node

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// TestPair runs the operations of two connected nodes.
func TestPair(t *testing.T) {
	t.Parallel()
	eachGossip(t, func(t *testing.T, mute bool) {
		each := func(name string, f func(t *testing.T, d *nodePair, here, other *testNode)) {
			runOnPair(t, name+"_at_a", mute, func(t *testing.T, d *nodePair) { f(t, d, d.a, d.b) })
			runOnPair(t, name+"_at_b", mute, func(t *testing.T, d *nodePair) { f(t, d, d.b, d.a) })
		}

		each("enqueue_is_both", func(t *testing.T, d *nodePair, here, other *testNode) {
			for _, ack := range []jobs.Ack{jobs.AckDefault, jobs.AckBoth} {
				out, err := here.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(d.t, 1<<40, 0), jobstest.Fresh(d.t, 1, 0), jobstest.Fresh(d.t, 1<<40, 0)}, ack)
				if err != nil {
					t.Fatal(err)
				}
				for _, o := range out {
					if !o.Durability.Both {
						t.Errorf("ack=%q: durability %+v, want both", ack, o.Durability)
					}
					if !d.onDisk(other, o.Job.ID, o.Job.Rank) {
						t.Errorf("ack=%q: job %s is both, and not at the other node", ack, o.Job.ID)
					}
					if v := d.view(here, o.Job.ID); !v.Durability.Both {
						t.Errorf("ack=%q: job %s is shown as %+v", ack, o.Job.ID, v.Durability)
					}
				}
			}
		})

		each("enqueue_local_is_not_waited_for", func(t *testing.T, d *nodePair, here, other *testNode) {
			j := jobstest.Fresh(d.t, 1<<40, 0)
			out, err := here.queue.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckLocal)
			if err != nil || out[0].Durability.Both && out[0].Durability.Reason != "" || !out[0].Durability.Both && out[0].Durability.Reason == "" {
				t.Errorf("Enqueue(ack=local) = %+v, %v", out, err)
			}
			d.until("the job follows by itself", func() bool { return d.onDisk(other, j.ID, jobs.Open) })
			v, err := here.queue.JobReplicated(t.Context(), j.ID, 20*time.Second)
			if err != nil || !v.Durability.Both {
				t.Errorf("JobReplicated = %+v, %v, want both", v.Durability, err)
			}
		})

		each("results_on_both", func(t *testing.T, d *nodePair, here, other *testNode) {
			ids := d.enqueue(here, 3, 1000, jobs.AckDefault)
			d.complete(here, 3)
			for _, id := range ids {
				d.until("result at the other node", func() bool { return d.onDisk(other, id, jobs.Completed) })
				x, y := d.view(here, id), d.view(other, id)
				if !x.Job.Equal(y.Job) || x.Result != jobstest.Value(id, 1000) || y.Done != 1000 {
					t.Errorf("job %s: %+v here, %+v at the other node", id, x.Job, y.Job)
				}
				for _, s := range []*testNode{here, other} {
					got, err := s.queue.Pull(t.Context(), 100)
					if err != nil || !hasResult(got, id) {
						t.Errorf("the newest results at %s lack %s: %v", s.cfg.Name, id, err)
					}
				}
			}
		})

		each("the_other_node_shows_lease_and_progress", func(t *testing.T, d *nodePair, here, other *testNode) {
			id := d.enqueue(here, 1, 1<<40, jobs.AckDefault)[0]
			d.until("the job at the other node", func() bool { return d.onDisk(other, id, jobs.Open) })
			if v := d.view(other, id); v.State() != jobs.StateQueued {
				t.Errorf("state %s before a lease", v.State())
			}
			l := d.lease(here, "w", 1)
			if len(l) != 1 {
				t.Fatalf("%d leases", len(l))
			}
			if len(d.lease(other, "w2", 1)) != 0 {
				t.Error("the other node leases a job of a home that is alive")
			}
			d.report(here, "w", l[0], jobs.Report{Progress: jobs.Progress{Done: 12345, Value: jobs.Value{1}}, Rate: 99})
			d.until("lease and progress at the other node", func() bool {
				v := d.view(other, id)
				return v.State() == jobs.StateLeased && v.Done == 12345 && v.Rate == 99 && v.Worker == "w"
			})
		})

		each("cancel_at_the_other_node_stops_the_run", func(t *testing.T, d *nodePair, here, other *testNode) {
			id := d.enqueue(here, 1, 1<<40, jobs.AckDefault)[0]
			l := d.lease(here, "w", 1)
			d.until("the job at the other node", func() bool { return d.onDisk(other, id, jobs.Open) })
			if out, err := other.queue.Cancel(t.Context(), []jobs.ID{id}, false, jobs.AckDefault); err != nil || out[0].Err != nil || out[0].Job.Rank != jobs.Cancelled {
				t.Fatalf("Cancel at the other node = %+v, %v", out, err)
			}
			d.until("the cancellation at its home", func() bool { return d.onDisk(here, id, jobs.Cancelled) })
			d.until("the lease withdrawn", func() bool {
				return d.report(here, "w", l[0], jobs.Report{Progress: jobs.Progress{Done: 2, Value: jobs.Value{1}}}) != jobs.Kept
			})
		})

		each("purge_at_the_other_node", func(t *testing.T, d *nodePair, here, other *testNode) {
			open := d.enqueue(here, 2, 1000, jobs.AckDefault)
			done := d.complete(here, 1)[0]
			for _, id := range open {
				d.until("the jobs at the other node", func() bool {
					_, found, err := other.store.Job(t.Context(), id)
					return err == nil && found
				})
			}
			d.until("the result at the other node", func() bool { return d.onDisk(other, done, jobs.Completed) })
			if out, err := other.queue.Cancel(t.Context(), open, true, jobs.AckDefault); err != nil || out[0].Err != nil || out[1].Err != nil {
				t.Fatalf("purge at the other node = %+v, %v", out, err)
			}
			for _, id := range open {
				d.until("erased at its home", func() bool { return d.view(here, id).Purged })
				for _, s := range []*testNode{here, other} {
					if v := d.view(s, id); !v.Purged || v.V1 != (jobs.Value{}) || v.Result != (jobs.Value{}) {
						t.Errorf("job %s at %s is not erased: %+v", id, s.cfg.Name, v.Job)
					}
				}
			}
			if l := d.lease(here, "w", 5); len(l) != 0 {
				t.Errorf("%d leases of erased jobs", len(l))
			}
		})

		each("unknown_is_404", func(t *testing.T, d *nodePair, here, other *testNode) {
			_, err := here.queue.Job(t.Context(), jobstest.Fresh(d.t, 5, 0).ID, 0)
			if jobs.CodeOf(err) != jobs.CodeNotFound {
				t.Errorf("Job of an unknown ID: %v, want not found", err)
			}
		})

		each("same_key_at_both", func(t *testing.T, d *nodePair, here, other *testNode) {
			key := "key-" + here.cfg.Name
			first, status := d.http(here, "PUT", "/enqueue?iterations=5000", key, "data")
			second, again := d.http(other, "PUT", "/enqueue?iterations=5000", key, "data")
			if status/100 != 2 || again/100 != 2 || first["Work ID"] != second["Work ID"] {
				t.Errorf("one key at both nodes: %d %v and %d %v, want one ID", status, first, again, second)
			}
			d.until("one row at one home", func() bool {
				id, err := jobs.ParseID(fmt.Sprint(first["Work ID"]))
				if err != nil {
					t.Fatal(err)
				}
				x, y := d.view(here, id), d.view(other, id)
				return x.Home == y.Home && x.Home != "" && x.Job.Equal(y.Job)
			})
			if _, status := d.http(other, "PUT", "/enqueue?iterations=5000", key, "other data"); status != http.StatusConflict {
				t.Errorf("one key with other data at the other node: %d, want 409", status)
			}
		})

		each("same_key_at_both_at_once", func(t *testing.T, d *nodePair, here, other *testNode) {
			var all sync.WaitGroup
			ids := make([]string, 20)
			for i := range ids {
				s := []*testNode{here, other}[i%2]
				all.Go(func() {
					got, status := d.http(s, "PUT", "/enqueue?iterations=7000", fmt.Sprintf("at-once-%s-%d", here.cfg.Name, i/10), "data")
					if status/100 != 2 {
						t.Errorf("status %d: %v", status, got)
					}
					ids[i] = fmt.Sprint(got["Work ID"])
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
				d.until("equal rows", func() bool { return d.view(here, id).Job.Equal(d.view(other, id).Job) })
			}
			// Only the home keeps the job for a worker.
			for _, s := range []*testNode{here, other} {
				for _, l := range d.lease(s, "w", 1000) {
					if home := d.view(s, l.ID).Home; home != s.cfg.Name {
						t.Errorf("node %s leases job %s, whose home is %s", s.cfg.Name, l.ID, home)
					}
				}
			}
		})

		each("steal_by_a_worker_where_nothing_is", func(t *testing.T, d *nodePair, here, other *testNode) {
			ids := d.enqueue(other, 20, 1<<40, jobs.AckDefault) // no worker is connected
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			got, err := here.queue.Lease(ctx, jobs.Worker{Name: "thief", Cores: 1}, jobs.Capacity{Jobs: 1, Iterations: 1 << 60, Wait: 20 * time.Second})
			if err != nil || len(got) != 1 {
				t.Fatalf("Lease where nothing is, with 20 jobs waiting at the other node = %d, %v", len(got), err)
			}
			d.until("the home moved at both", func() bool {
				return d.view(here, got[0].ID).Home == here.cfg.Name && d.view(other, got[0].ID).Home == here.cfg.Name
			})
			d.until("it counts as stolen", func() bool { return here.pair.Peer().Counters.Stolen > 0 })
			for _, id := range ids {
				d.until("one home for each job", func() bool { return d.view(here, id).Home == d.view(other, id).Home })
			}
		})

		each("consume_over_both", func(t *testing.T, d *nodePair, here, other *testNode) {
			d.enqueue(here, 3, 1000, jobs.AckDefault)
			x := d.complete(here, 3)
			d.enqueue(other, 4, 1000, jobs.AckDefault)
			y := d.complete(other, 4)
			d.bothHave(append(x, y...))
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

		each("consume_with_a_key", func(t *testing.T, d *nodePair, here, other *testNode) {
			d.enqueue(here, 3, 1000, jobs.AckDefault)
			x := d.complete(here, 3)
			d.enqueue(other, 4, 1000, jobs.AckDefault)
			y := d.complete(other, 4)
			d.bothHave(append(x, y...))
			key := "consume-" + here.cfg.Name
			first, _, err := here.queue.Consume(t.Context(), 5, key)
			if err != nil || len(first) != 5 {
				t.Fatalf("Consume(5) = %d, %v", len(first), err)
			}
			for _, s := range []*testNode{here, other, here, other} {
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
		synctest.Test(t, func(t *testing.T) {
			d := newNodePair(t, mute, func(a, b *Config) { b.Workers = 1 })
			var ids []jobs.ID
			for range 10 {
				ids = append(ids, d.enqueue(d.a, 5, 20_000, jobs.AckDefault)...)
				ids = append(ids, d.enqueue(d.b, 5, 20_000, jobs.AckDefault)...)
			}
			d.bothHave(ids)
			for _, id := range ids {
				if x, y := d.view(d.a, id), d.view(d.b, id); !x.Job.Equal(y.Job) && x.Result != y.Result {
					t.Errorf("job %s differs: %+v and %+v", id, x.Job, y.Job)
				}
			}
			if d.b.pair.Peer().Counters.Stolen == 0 {
				t.Error("nothing was stolen from the node without workers")
			}
		})
	})
}
