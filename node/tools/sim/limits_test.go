package sim

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// Guarantee: kind-limits.
func TestSimulateLimits(t *testing.T) {
	for seed := range runs(t, tier.Repeats(100, 10_000)) {
		started, violation := runLimits(Config{Seed: seed, Steps: defaultSteps})
		if violation != nil {
			t.Fatal(violation)
		}
		if started == 0 {
			t.Errorf("seed %d: no attempt started", seed)
		}
	}
}
