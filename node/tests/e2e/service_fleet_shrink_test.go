//go:build linux

package e2e

import (
	"fmt"
	"math"
	"testing"
	"time"

	"workmanager/ec2/ec2sim"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/fleet"
	"workmanager/node/tests/e2e/harness"
)

// A burst needs three workers, and the stream that follows it half of one.
//
// Guarantee: ec2.
func TestFleet_shrinksAfterABurstAndLaunchesAsSimulated(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const (
		slots      = 8 // as deployed by fleet-programs.md
		maxWorkers = 8
		burst      = 17
		seconds    = 12
		gap        = 3 * time.Second
	)
	f := newProcessFleet(t, nil, "--max-workers", fmt.Sprint(maxWorkers))
	f.deploy(t, "import time\n"+scriptReturning(fmt.Sprintf("time.sleep(%d) or 'done'", seconds)))
	f.awaitReplicated()

	load := ec2sim.Workload{Cores: slots, Handlers: true}
	var ids []string
	start := time.Now()
	submit := func() {
		ids = append(ids, f.submitThumbnail("web"))
		load.At = append(load.At, time.Since(start).Seconds())
		load.Cost = append(load.Cost, seconds)
	}
	for range burst {
		submit()
	}
	peak := 0
	harness.PollEvery(t, gap, fleetTimeout, "the fleet has grown, and shrunk to one worker", func() string {
		submit()
		n := len(fleetWorkers(f.keys))
		peak = max(peak, n)
		if peak < 2 || n != 1 {
			return fmt.Sprintf("%d workers, after a peak of %d", n, peak)
		}
		return ""
	})
	t.Logf("shrunk from %d workers after %v", peak, time.Since(start))
	for _, id := range ids {
		f.awaitJob(id)
	}

	cfg, err := fleet.Config{Kind: fleet.Process, MaxWorkers: maxWorkers}.Plan("")
	jobstest.Check(t, err)
	rule := ec2sim.Scheduled(cfg)
	rule.Boot = cfg.Boot.Seconds()
	predicted, launched := ec2sim.Run(load, rule, 1).Launches, f.launches()
	t.Logf("%d launches, %.0f predicted", launched, predicted)
	if math.Abs(float64(launched)-predicted) > 1 { // a busy machine starts workers later than the simulator
		t.Errorf("the launches differ from the prediction:\n%s", f.operate("workmanager fleet explain -o table"))
	}
}
