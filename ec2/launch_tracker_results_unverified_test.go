package ec2_test

import (
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

func TestUnverified_isExplainedAtBothNodesAndRetriedEveryMinute(t *testing.T) {
	isVerified := false
	w := newWorld(t, 1, ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action == "RunInstances" && !isVerified {
			return ec2test.PendingVerification()
		}
		return nil
	}})
	leader := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	follower := w.scheduler("b", ec2test.Config(), ec2.Deps{})
	w.wanted = 3
	share := func() {
		t.Helper()
		if err := follower.Receive(w.now, leader.Share(w.now)); err != nil {
			t.Fatal(err)
		}
	}
	w.steps(1, leader)
	share()
	for _, s := range []*ec2.Scheduler{leader, follower} {
		if f := s.Fleet(w.now); !f.Unverified || !strings.Contains(f.Paused, "still verifying the account") {
			t.Errorf("leader %v: paused %q, want an explanation", f.Leader, f.Paused)
		}
	}
	for end := w.now.Add(time.Hour); w.now.Before(end); {
		w.steps(1, leader)
	}
	if n := w.cloud.Calls("RunInstances"); n < 50 || n > 61 {
		t.Errorf("%d launches in an hour, want one a minute", n)
	}
	isVerified = true
	w.steps(7, leader)
	w.live(3, "a minute after the verification")
	share()
	if f := follower.Fleet(w.now); f.Paused != "" {
		t.Errorf("the follower still shows %q", f.Paused)
	}
}
