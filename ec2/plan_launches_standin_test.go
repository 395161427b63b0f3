package ec2_test

import (
	"testing"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

func TestStandIn_isThePreferredTypeInAnotherZone(t *testing.T) {
	for _, fault := range refusals {
		for _, most := range []int{2, 10} {
			w := refusing(t, fault, isInZoneA)
			cfg := mixedConfig()
			cfg.Max = most
			w.wanted = 2
			w.steps(6, w.scheduler("a", cfg, ec2.Deps{}))
			w.live(2, "with one zone short")
			if w.countLarge() > 0 {
				t.Errorf("%+v, at most %d workers: the large type stands in", fault, most)
			}
		}
	}
}

func TestStandIn_isSpotInAnotherZone(t *testing.T) {
	w := refusing(t, refusals[0], isInZoneA)
	cfg := ec2test.Config()
	cfg.Max, cfg.Spot = 8, true
	w.wanted = 8
	w.step(w.scheduler("a", cfg, ec2.Deps{}))
	w.live(8, "with one zone short")
	for _, i := range w.cloud.All() {
		if !i.Spot {
			t.Errorf("%s is on demand", i.ID)
		}
	}
}

func TestStandIn_forALargeJobIsFoundInOneDecision(t *testing.T) {
	w := refusing(t, refusals[0], func(c ec2test.Call) bool { return c.Spot })
	cfg := mixedConfig()
	cfg.Spot = true
	w.programs = largeJob()
	w.step(w.scheduler("a", cfg, ec2.Deps{}))
	w.live(1, "without Spot capacity")
	if w.countLarge() != 1 {
		t.Error("the large job has no worker")
	}
}

// A lower maximum gives slot 1 the on-demand offer.
func TestStandIn_interruptionBlocksOnlyTheInstancesOwnOffer(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	cfg := ec2test.Config()
	cfg.Max, cfg.Spot = 2, true
	w.wanted = 2
	w.steps(6, w.scheduler("a", cfg, ec2.Deps{}))

	cfg.Max = 1
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.step(s)
	w.cloud.Reclaim(w.cloud.Alive()[1].ID)
	w.step(s)
	said(t, s, "c7a.large in zone-b (Spot) is in cooldown")
}
