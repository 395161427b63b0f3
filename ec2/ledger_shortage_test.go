package ec2_test

import (
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

// Each test exhausts one resource, and checks that workers are still launched from the others.

// vcpus enforces the quotas of a new account: no Spot, no G family, and four vCPUs otherwise.
func vcpus(i ec2test.Instance, alive []ec2test.Instance) string {
	used := 2
	for _, other := range alive {
		if !other.Spot && !strings.HasPrefix(other.Type, "g") {
			used += 2
		}
	}
	switch {
	case i.Spot:
		return "MaxSpotInstanceCountExceeded"
	case strings.HasPrefix(i.Type, "g"), used > 4:
		return "VcpuLimitExceeded"
	}
	return ""
}

// Guarantee: ec2.
func TestShortage_quota(t *testing.T) {
	for name, c := range map[string]struct {
		spot  bool
		types []string
		want  string
	}{
		"Spot":       {true, []string{"c7a.large", "c7i.large"}, "MaxSpotInstanceCountExceeded"},
		"one family": {false, []string{"g6.large", "c7a.large"}, "VcpuLimitExceeded"},
		"both":       {true, []string{"g6.large", "c7a.large"}, "VcpuLimitExceeded"},
		"all types":  {false, []string{"c7a.large", "c7i.large"}, "EC2 allows no more than 2 for now"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := ec2test.Config()
			cfg.Spot, cfg.Types = c.spot, c.types
			w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Quota: vcpus})
			s := w.scheduler("a", cfg, ec2.Deps{})
			w.wanted = 3
			w.steps(12, s)
			w.live(2, "with three wanted and a quota of two,")
			said(t, s, c.want)
			calls := w.cloud.Calls("RunInstances")
			w.steps(60, s)
			if n := w.cloud.Calls("RunInstances") - calls; n > 8 {
				t.Errorf("%d launches in ten minutes, want at most two for each of four quotas", n)
			}
			w.cloud.Shutdown(w.cloud.Alive()[0].ID)
			w.steps(3, s)
			w.live(2, "after one has ended, which makes room for another,")
		})
	}
}

// A launch that fails for capacity binds the token to the launch parameters, which an upgrade changes.
func TestShortage_then_upgrade(t *testing.T) {
	short := true
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Lag: 20 * time.Second, Fault: func(c ec2test.Call) *ec2test.Fault {
		if short && c.Action == "RunInstances" {
			return &ec2test.Fault{Code: "InsufficientInstanceCapacity", Status: 500, Bind: true}
		}
		return nil
	}})
	cfg := ec2test.Config()
	cfg.Max, cfg.Types, cfg.Subnets = 4, cfg.Types[:1], cfg.Subnets[:1]
	old := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 4
	w.steps(12, old)
	short = false
	upgraded := w.scheduler("a", cfg, ec2.Deps{Cloud: w.cloud.Cloud("2")})
	if err := upgraded.Restore(old.Save()); err != nil {
		t.Fatal(err)
	}
	w.steps(6*6, upgraded)
	w.live(4, "six minutes after an upgrade that followed a shortage")
	said(t, upgraded, "the next one is requested")
}

// EC2 may report a lack of capacity only after accepting the launch.
func TestShortage_at_launch(t *testing.T) {
	for reason, c := range map[string]struct {
		subnet string
		want   string
	}{
		"Server.InsufficientInstanceCapacity: There was insufficient capacity available to satisfy the launch request": {"subnet-a", "c7a.large in zone-a is in cooldown until"},
		"Client.VolumeLimitExceeded: The limit on the number of EBS volumes or total storage was exceeded":             {"", "EC2 allows no more than 2 for now"},
	} {
		t.Run(reason[:25], func(t *testing.T) {
			full := false
			w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Fault: func(call ec2test.Call) *ec2test.Fault {
				if call.Action == "RunInstances" && (call.Subnet == c.subnet || full) {
					return &ec2test.Fault{Fails: true, Text: reason}
				}
				return nil
			}})
			s := w.scheduler("a", ec2test.Config(), ec2.Deps{})
			w.wanted = 2
			w.steps(12, s)
			w.live(2, "two minutes later")
			full, w.wanted = c.subnet == "", 4
			w.steps(12, s)
			said(t, s, c.want)
			if f := s.Fleet(w.now); f.Paused != "" {
				t.Errorf("launches pause %s", f.Paused)
			}
			if n := w.cloud.Calls("RunInstances"); n > 20 {
				t.Errorf("%d launches", n)
			}
		})
	}
}

// While a zone is disrupted EC2 lists no instances, but describes other zones' instances by ID.
//
// Guarantee: ec2.
func TestShortage_zone(t *testing.T) {
	for name, before := range map[string]int{"none ran": 0, "two ran": 2, "four ran": 4} {
		t.Run(name, func(t *testing.T) {
			w, s := oneNode(t)
			w.wanted = before
			w.steps(12, s)
			w.cloud.Disrupt("zone-a")
			healthy := 0
			for _, i := range w.cloud.Alive() {
				if w.guests[i.ID].silent = i.Zone == "zone-a"; i.Zone != "zone-a" {
					healthy++
				}
			}
			w.wanted = 4
			w.steps(12, s)
			alive := 0
			for _, i := range w.cloud.Alive() {
				if i.Zone == "zone-b" {
					alive++
				}
			}
			if alive < 4 {
				t.Errorf("two minutes after zone-a was lost %d workers are in zone-b, %d were there before, want 4", alive, healthy)
			}
			said(t, s, "EC2 has not listed the fleet")
			w.steps(6*60, s) // an hour
			if n := len(w.cloud.Alive()); n > 4+before {
				t.Errorf("%d instances live, want 4 and at most the %d from before", n, before)
			}
			w.cloud.Disrupt("")
			for _, g := range w.guests {
				g.silent = false
			}
			w.steps(18, s)
			w.live(4, "when the zone is back")
			w.wanted = 0
			w.steps(18, s)
			w.live(0, "with the work done")
		})
	}
}

func TestShortage_quotaIsRetriedAfterFiveMinutes(t *testing.T) {
	w, s := oneNode(t)
	w.cloud.SetVCPUQuotas(2, 0)
	w.wanted = 8
	w.steps(3, s)
	w.cloud.SetVCPUQuotas(16, 0)
	w.steps(5*6, s)
	w.live(8, "five minutes after the refusal")
}

func TestShortage_unansweredLaunchCountsAgainstTheMaximum(t *testing.T) {
	var lastErrorAt time.Time
	var w *world
	w = newWorld(t, 1, ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action != "RunInstances" || c.Subnet == "subnet-c" {
			return nil
		}
		lastErrorAt = w.now
		return &ec2test.Fault{Code: "InternalError", Status: 500}
	}})
	cfg := ec2test.Config()
	cfg.Max = 1
	cfg.Subnets = append(cfg.Subnets, ec2.Subnet{ID: "subnet-c", Zone: "zone-1"})
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 1
	w.steps(4*6, s)

	w.live(1, "with server errors in two of three zones")
	for _, i := range w.cloud.All() {
		if got := i.LaunchedAt.Sub(lastErrorAt); got < time.Minute {
			t.Errorf("launched %v after a launch of unknown outcome, want at least a minute", got)
		}
	}
}

func TestShortage_lastOfferFillsTheLargestFleet(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action == "RunInstances" && (c.Spot || c.Type != "m7i.large" || c.Subnet != "subnet-b") {
			return &refusals[0]
		}
		return nil
	}})
	cfg := ec2test.Config()
	cfg.Max, cfg.Spot = ec2.MaxWorkers, true
	cfg.Types = append(cfg.Types, "m7i.large")
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = ec2.MaxWorkers
	w.steps(6, s)
	w.live(ec2.MaxWorkers, "with one offer left")
	if s.Share(w.now) == nil {
		t.Error("the state does not fit a heartbeat")
	}
}

func TestShortage_budgetRulesOutATypeWithoutAPrice(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Type == "c7a.large" {
			return &refusals[0]
		}
		return nil
	}})
	cfg := ec2test.Config()
	cfg.Max, cfg.BudgetPerDay = 1, 5
	cfg.Types = []string{"c7a.large", "m7i.48xlarge", "c7i.large"}
	w.wanted = 1
	w.steps(3, w.scheduler("a", cfg, ec2.Deps{}))
	if all := w.cloud.All(); len(all) != 1 || all[0].Type != "c7i.large" {
		t.Errorf("launched %+v, want one c7i.large", all)
	}
}

func TestShortage_volumeCapacity(t *testing.T) {
	w := refusing(t, ec2test.Fault{Code: "InsufficientVolumeCapacity", Status: 500}, isInZoneA)
	w.wanted = 1
	w.step(w.scheduler("a", ec2test.Config(), ec2.Deps{}))
	w.live(1, "with volumes in the second zone")
}
