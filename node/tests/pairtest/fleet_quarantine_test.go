package pairtest

import (
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// TestFleet_ends_instances_whose_worker_is_quarantined: a quarantine at the node that
// does not lead ends the worker's leases, and then its instance, with the reason in the
// decision; another instance replaces it.
func TestFleet_ends_instances_whose_worker_is_quarantined(t *testing.T) {
	tier.Long(t)
	runGossipingPair(t, withFleet, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		p.awaitSchedulers()
		ids := a.enqueueChains(40, 1<<45, jobs.AckDefault)
		instances := func() (all []string) {
			for _, i := range a.cloud.All() {
				if i.Alive() {
					all = append(all, i.ID)
				}
			}
			return all
		}
		p.await("three are launched", func() bool { return len(instances()) == 3 })
		bad := instances()[0]
		for _, id := range instances() {
			if n, _ := callAs(t, a, id); n != 1 {
				t.Fatalf("%s has %d leases, want 1", id, n)
			}
		}
		p.await("a has learnt that they work", func() bool { return a.fleetNow().Running == 3 })

		if err := b.queue.OrderQuarantine(t.Context(), api.QuarantineAdd, bad, "ops", "wrong values"); err != nil {
			t.Fatal(err)
		}
		var ended ec2test.Instance
		p.await("its instance is ended, and another launched", func() bool {
			for _, i := range a.cloud.All() {
				if i.ID == bad {
					ended = i
				}
			}
			return !ended.Alive() && len(instances()) == 3
		})
		says := false
		for _, e := range a.fleetNow().Decisions {
			for _, x := range e.Actions {
				says = says || x.Do == "terminate" && x.Instance == bad && x.Why == "its worker is quarantined: wrong values"
			}
		}
		if !says {
			t.Errorf("no decision says that %s is ended because its worker is quarantined: %+v", bad, a.fleetNow().Decisions)
		}
		if leased := a.queue.Stats(time.Now()).Leased; leased != 2 {
			t.Errorf("%d of %d jobs are leased, want those of the two others", leased, len(ids))
		}
		f := a.fleetNow()
		if f.Paused != "" || f.Held != "" && f.Held != "the fleet's maximum size" {
			t.Errorf("after one quarantine it is held by %q, paused %q", f.Held, f.Paused)
		}
	})
}
