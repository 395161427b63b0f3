package ec2_test

import (
	"strings"
	"testing"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
)

var throttling = ec2test.Fault{Code: "RequestLimitExceeded", Status: 503}

func TestThrottling_isAPauseOnlyAfterFiveMinutes(t *testing.T) {
	isThrottled := true
	w := refusing(t, throttling, func(ec2test.Call) bool { return isThrottled })
	leader := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	follower := w.scheduler("b", ec2test.Config(), ec2.Deps{})
	expect := func(steps int, isPaused bool) {
		t.Helper()
		for i := range steps {
			w.step(leader)
			jobstest.Check(t, follower.Receive(w.now, leader.Share(w.now)))
			for _, s := range []*ec2.Scheduler{leader, follower} {
				got := s.Fleet(w.now).Paused
				if (got != "") != isPaused || isPaused && !strings.Contains(got, throttling.Code) {
					t.Fatalf("step %d: got the pause %q, want paused: %t", i, got, isPaused)
				}
				// A stall would make status --check critical too.
				if limit := s.Stall(w.now).Limit; limit != "" && !isPaused {
					t.Fatalf("step %d: got the stall %q, want none", i, limit)
				}
			}
		}
	}

	// The second round shows that earlier throttling does not count.
	for range 2 {
		w.wanted = 1
		expect(29, false)
		said(t, leader, throttling.Code)
		w.steps(2, leader)
		expect(60, true)

		w.wanted = 0
		w.steps(20*6, leader)
		expect(1, false)
	}

	w.wanted = 1
	w.steps(6*6, leader)
	isThrottled = false
	w.steps(6*6, leader)
	w.live(1, "after the throttling")
	expect(1, false)
}

func TestThrottling_isNoPauseWhileTheFleetGrows(t *testing.T) {
	calls := 0
	w := refusing(t, throttling, func(ec2test.Call) bool {
		calls++
		return calls%2 == 0
	})
	cfg := ec2test.Config()
	cfg.Max = 50
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = cfg.Max
	for range 7 * 6 {
		w.step(s)
		if got := s.Fleet(w.now).Paused; got != "" {
			t.Fatalf("got the pause %q, want none", got)
		}
	}
}

func TestThrottling_doesNotHideAnotherPause(t *testing.T) {
	fault := &throttling
	w := launchFaults(t, func(*world, ec2test.Call) *ec2test.Fault { return fault })
	s := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	w.wanted = 1
	w.step(s)

	fault = ec2test.Unauthorized()
	w.steps(3, s)
	if got := s.Fleet(w.now).Paused; !strings.Contains(got, fault.Code) {
		t.Errorf("got the pause %q, want one for %s", got, fault.Code)
	}
}
