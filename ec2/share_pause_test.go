package ec2

import (
	"context"
	"errors"
	"testing"
)

// The setup script matches this text.
func TestShare_keepsTheTextOfABlockedLeader(t *testing.T) {
	prepare := func(context.Context) (Cloud, []Subnet, error) { return nil, nil, errors.New("no image") }
	s := New(planConfig(), Deps{Prepare: prepare})
	s.prepare(t.Context())
	s.updateLeadership(noon)

	const want = "this node lacks what a launch needs: no image"
	got, err := decodeSharedState(s.Share(noon))
	if err != nil || got.Pause != want || got.Readiness != "blocked" {
		t.Errorf("got %q, %q, %v; want %q, blocked", got.Pause, got.Readiness, err, want)
	}
}

func TestFleet_followerTakesTheCauseOfAPauseFromFields(t *testing.T) {
	const (
		blocked    = "this node lacks what a launch needs: no image"
		freePlan   = "the AWS account is on the Free plan, which allows none of the fleet's instance types: " + FreePlanAdvice
		unverified = UnverifiedReason + "; the launch is retried every minute"
	)
	type view struct {
		paused                          string
		blocked, byFreePlan, unverified bool
	}
	for name, c := range map[string]struct {
		leader sharedState
		want   view
	}{
		"blocked":                 {sharedState{Readiness: launchBlocked, Pause: blocked}, view{paused: blocked, blocked: true}},
		"blocked, in other words": {sharedState{Readiness: launchBlocked, Pause: "no image"}, view{paused: "no image", blocked: true}},
		"blocked, text dropped":   {sharedState{Readiness: launchBlocked}, view{}},
		"Free plan":               {sharedState{FreePlan: true}, view{paused: freePlan, byFreePlan: true}},
		"unverified":              {sharedState{Unverified: true}, view{paused: unverified, unverified: true}},
		"another pause":           {sharedState{Readiness: launchReady, Pause: "until noon"}, view{paused: "until noon"}},
	} {
		s := New(planConfig(), Deps{})
		c.leader.Leads = true
		if err := s.Receive(noon, c.leader.encode()); err != nil {
			t.Fatal(err)
		}

		f := s.Fleet(noon)
		if got := (view{f.Paused, f.Blocked, f.ByFreePlan, f.Unverified}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
