package ec2_test

import (
	"fmt"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

func TestOutage_serverErrorsLeaveTheHourlyLimit(t *testing.T) {
	isDown := true
	w := refusing(t, ec2test.Fault{Code: "Unavailable", Status: 503}, func(ec2test.Call) bool { return isDown })
	cfg := ec2test.Config()
	cfg.Max, cfg.LaunchesPerHour = 1, 0
	cfg.Subnets = append(cfg.Subnets, ec2.Subnet{ID: "subnet-c", Zone: "zone-1"})
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 1
	w.steps(5*6, s)
	isDown = false
	w.steps(2*6, s)
	w.live(1, "two minutes after the outage")
}

func TestOutage_lostRepliesSpendTheHourlyLimit(t *testing.T) {
	for _, die := range []float64{0, 1} {
		w := refusing(t, ec2test.Fault{LoseReply: true}, func(ec2test.Call) bool { return true })
		cfg := ec2test.Config()
		cfg.LaunchesPerHour = 2
		w.wanted, w.die = 5, die
		w.steps(30, w.scheduler("a", cfg, ec2.Deps{}))
		if n := len(w.cloud.All()); n != 2 {
			t.Errorf("%d launches, want 2", n)
		}
	}
}

func TestOutage_throttlingDoesNotRestartTheSearch(t *testing.T) {
	cfg := ec2test.Config()
	cfg.Max, cfg.Spot, cfg.Types, cfg.Subnets = 1, true, nil, nil
	for i := range 10 {
		cfg.Types = append(cfg.Types, fmt.Sprintf("c%d.large", i))
	}
	for i := range 6 {
		cfg.Subnets = append(cfg.Subnets, ec2.Subnet{ID: fmt.Sprint(i), Zone: fmt.Sprint(i)})
	}
	calls := map[time.Time]int{}
	w := launchFaults(t, func(w *world, c ec2test.Call) *ec2test.Fault {
		calls[w.now]++
		switch {
		case calls[w.now] > 5:
			return &ec2test.Fault{Code: "RequestLimitExceeded", Status: 503}
		case c.Spot || c.Type != "c9.large" || c.Subnet != "5":
			return &refusals[0]
		}
		return nil
	})
	w.wanted = 1
	w.steps(5*6, w.scheduler("a", cfg, ec2.Deps{}))
	w.live(1, "after five minutes for 120 offers")
}

func TestOutage_longThrottlingKeepsNoOldRefusal(t *testing.T) {
	isThrottled := true
	calls := 0
	w := launchFaults(t, func(_ *world, c ec2test.Call) *ec2test.Fault {
		calls++
		switch {
		case !isThrottled:
			return nil
		case calls <= 2 && c.Type != largeType:
			return &refusals[0]
		}
		return &ec2test.Fault{Code: "RequestLimitExceeded", Status: 503}
	})
	w.wanted = 1
	s := w.scheduler("a", mixedConfig(), ec2.Deps{})
	w.steps(10*6, s)

	isThrottled = false
	w.steps(6*6, s)
	w.live(1, "after the throttling")
	if w.countLarge() > 0 {
		t.Error("got the large type, want the preferred one")
	}
}
