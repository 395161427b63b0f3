package ec2_test

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

func TestFreePlan_excludedTypeDoesNotStopOthers(t *testing.T) {
	cfg := ec2test.Config()
	cfg.Types = []string{"c8a.large", "c7i-flex.large"}
	w := newWorld(t, 1, ec2test.Options{FreePlan: true})
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 3
	w.steps(6, s)
	w.live(3, "with one eligible type")
	if f := s.Fleet(w.now); f.Paused != "" || f.Refused != 1 {
		t.Errorf("paused %q after %d rejected launches, want no pause and 1", f.Paused, f.Refused)
	}
	said(t, s, "the account's Free plan excludes this type")
}

func TestFreePlan_bothNodesNameEligibleTypes(t *testing.T) {
	cfg := ec2test.Config()
	w := newWorld(t, 1, ec2test.Options{FreePlan: true})
	leader, follower := w.scheduler("a", cfg, ec2.Deps{}), w.scheduler("b", cfg, ec2.Deps{})
	w.wanted = 1
	for range 100 { // longer than one pause
		w.steps(1, leader)
		if err := follower.Receive(w.now, leader.Share(w.now)); err != nil {
			t.Fatal(err)
		}
		for _, s := range []*ec2.Scheduler{leader, follower} {
			if f := s.Fleet(w.now); !f.ByFreePlan || !strings.Contains(f.Paused, "--types c7i-flex.large,m7i-flex.large") {
				t.Fatalf("leader %v: paused %q, want the eligible types", f.Leader, f.Paused)
			}
		}
	}
	if got, want := w.cloud.Calls("RunInstances"), 2*len(cfg.Types); got != want {
		t.Errorf("%d launches, want %d: each type once per pause", got, want)
	}
}

func TestFreePlan_adviceHasListedPrices(t *testing.T) {
	list, err := os.ReadFile("../scripts/deploy/prices")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range ec2test.FreePlanTypes {
		_, rest, _ := strings.Cut(string(list), "\n"+name+" ")
		price, err := strconv.ParseFloat(strings.Fields(rest + " none")[0], 64)
		if err != nil || !strings.Contains(ec2.FreePlanAdvice, name) || !strings.Contains(ec2.FreePlanAdvice, fmt.Sprintf("$%.3f", price)) {
			t.Errorf("the advice lacks %s at $%.3f: %v", name, price, err)
		}
	}
}
