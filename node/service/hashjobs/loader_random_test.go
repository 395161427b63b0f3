package hashjobs

import (
	"context"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

// TestCommits_random concurrently runs every operation that adds or ends a job. No job may be leased
// after its end was acknowledged, and the table must end up with exactly this node's jobs.
func TestCommits_random(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := range uint64(tier.Repeats(6, 30)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			c := newQueueWithPeer(t)
			stop, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() { _ = c.commit.Store.Run(stop) }()
			var mu sync.Mutex // guards the rest
			var known []jobs.ID
			over := map[jobs.ID]bool{} // their end was answered
			some := func(r *mathrand.Rand) (jobs.ID, bool) {
				mu.Lock()
				defer mu.Unlock()
				if len(known) == 0 {
					return jobs.ID{}, false
				}
				return known[max(len(known)-1-r.IntN(12), 0)], true
			}
			end := func(how func(id jobs.ID) bool) func(*mathrand.Rand) {
				return func(r *mathrand.Rand) {
					if id, ok := some(r); ok && how(id) {
						mu.Lock()
						over[id] = true
						mu.Unlock()
					}
				}
			}
			ifFound := func(how func(jobs.ID)) func(jobs.ID) bool {
				return func(id jobs.ID) bool {
					_, found, err := c.store.JobTable.Job(t.Context(), id)
					if found = found && err == nil; found {
						how(id)
					}
					return found
				}
			}
			moves := []func(r *mathrand.Rand){
				func(r *mathrand.Rand) { // visible before it is answered, as in a list
					var batch []jobs.Job
					for range 1 + r.IntN(4) {
						batch = append(batch, jobstest.Fresh(t, 1000, 0))
					}
					mu.Lock()
					for _, j := range batch {
						known = append(known, j.ID)
					}
					mu.Unlock()
					if _, err := c.Enqueue(t.Context(), batch, jobs.AckDefault); err != nil {
						t.Error(err)
					}
				},
				func(r *mathrand.Rand) {
					mu.Lock()
					before := make(map[jobs.ID]bool, len(over))
					for id := range over {
						before[id] = true
					}
					mu.Unlock()
					got, _ := c.grant(jobs.Worker{Name: "w"}, jobs.Capacity{Jobs: 1 + r.IntN(3), Iterations: 1 << 60})
					for _, l := range got {
						if before[l.ID] {
							t.Errorf("job %s was leased after its end was answered", l.ID)
						}
						if r.IntN(3) > 0 {
							c.mu.Lock()
							c.releaseLease(l.LeaseRef)
							c.mu.Unlock()
						}
					}
				},
				func(*mathrand.Rand) {
					if err := c.loader.fillWindow(t.Context()); err != nil {
						t.Error(err)
					}
				},
				func(*mathrand.Rand) {
					c.takesOver(5)
				},
				func(r *mathrand.Rand) {
					if _, err := giveNext(t.Context(), c.Queue, 1+r.IntN(3)); err != nil {
						t.Error(err)
					}
				},
				func(r *mathrand.Rand) {
					if id, ok := some(r); ok {
						if j, found, err := c.store.JobTable.Job(t.Context(), id); found && err == nil {
							j, _ = j.Rehome([]string{"a", "b"}[r.IntN(2)])
							c.sends(j)
						}
					}
				},
				end(ifFound(c.peerHasValue)),
				end(ifFound(c.hasValue)),
				end(ifFound(c.cancels)),
			}
			var all sync.WaitGroup
			for k, move := range moves {
				all.Go(func() {
					r := mathrand.New(mathrand.NewPCG(seed, uint64(k)))
					for range 80 {
						move(r)
					}
				})
			}
			all.Wait()
			c.mu.Lock()
			leased := c.table.LeasedIDs()
			c.mu.Unlock()
			have := map[jobs.ID]bool{}
			for _, id := range append(leased, take(t, c.Queue, 1<<20)...) {
				if j := c.row(id); have[id] || j.Ended() || j.Home != "a" {
					t.Errorf("job %s is leased in the end, twice: %v; it is %s", id, have[id], c.shown(id))
				}
				have[id] = true
			}
			open, _, err := c.store.JobTable.Open(t.Context(), "a", store.Place{}, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			for _, j := range open {
				if !have[j.ID] {
					t.Errorf("job %s is open and ours, and nobody can lease it", j.ID)
				}
			}
		})
	}
}
