package ec2_test

import (
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// launchFaults returns a world in which fault decides the outcome of each launch.
func launchFaults(t *testing.T, fault func(*world, ec2test.Call) *ec2test.Fault) (w *world) {
	w = newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action != "RunInstances" {
			return nil
		}
		return fault(w, c)
	}})
	return w
}

// refusing returns a world in which the matching launches fail.
func refusing(t *testing.T, f ec2test.Fault, match func(ec2test.Call) bool) *world {
	return launchFaults(t, func(_ *world, c ec2test.Call) *ec2test.Fault {
		if match(c) {
			return &f
		}
		return nil
	})
}

func isInZoneA(c ec2test.Call) bool { return c.Subnet == "subnet-a" }

// mixedConfig returns a fleet of two workers, which prefers a small type to a large one.
func mixedConfig() ec2.Config {
	c := ec2test.Config()
	c.Max, c.Runs = 2, registry.RunsBoth
	c.Types = []string{"c7a.large", largeType}
	c.Shapes = ec2.Shapes{"c7a.large": {Cores: 2}, largeType: {Cores: 8}}
	c.Prices[largeType] = 0.4
	return c
}

func largeJob() []registry.ProgramBacklog {
	return []registry.ProgramBacklog{{Kind: "render", Run: time.Hour, Queued: []registry.QueuedJobs{{Needs: jobs.Needs{Cores: 8}, Count: 1}}}}
}

func (w *world) countLarge() (n int) {
	for _, i := range w.cloud.Alive() {
		if i.Type == largeType {
			n++
		}
	}
	return n
}

func TestRefusal_ofAnotherTypeStillMakesRoomForALargeJob(t *testing.T) {
	w := refusing(t, refusals[0], isInZoneA)
	cfg := mixedConfig()
	cfg.Max = 1
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 1
	w.steps(12, s)
	w.programs = largeJob()
	w.steps(12, s)
	if w.countLarge() != 1 {
		t.Error("the large job has no worker after two minutes")
	}
}

func TestRefusal_afterTheLaunchRefundsTheHourlyLimit(t *testing.T) {
	w := refusing(t, refusals[1], isInZoneA)
	cfg := ec2test.Config()
	cfg.LaunchesPerHour = 1
	w.wanted = 1
	w.steps(6, w.scheduler("a", cfg, ec2.Deps{}))
	w.live(1, "with capacity in the second zone")
}

func TestRefusal_expires(t *testing.T) {
	w := refusing(t, refusals[0], func(ec2test.Call) bool { return true })
	s := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	w.wanted = 1
	w.steps(6*6, s)
	if s.Stall(w.now).Refusal == "" {
		t.Error("a current refusal is not reported")
	}
	if got := s.Stall(w.now.Add(time.Hour)).Refusal; got != "" {
		t.Errorf("%s is still reported after an hour", got)
	}
}

func TestSpotNotice_replacementAvoidsTheOffer(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	cfg := ec2test.Config()
	cfg.Spot, cfg.Types, cfg.Subnets = true, cfg.Types[:1], cfg.Subnets[:1]
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 1
	w.steps(6, s)
	s.ReportSpotNotice(w.cloud.Alive()[0].ID)
	w.step(s)
	if all := w.cloud.All(); len(all) != 2 || all[1].Spot {
		t.Errorf("launched %+v, want a replacement on demand", all)
	}
}
