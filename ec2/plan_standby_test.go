package ec2_test

import (
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// newSmallApp returns an app with one worker, and so three launches an hour.
func newSmallApp(t *testing.T, seed uint64, s start) *app {
	a := newApp(t, seed, s)
	a.cfg.Max, a.cfg.LaunchesPerHour = 1, 0
	a.nodes = []*ec2.Scheduler{a.node(ec2.Deps{})}
	return a
}

func TestScheduler_occasionalJobsNeverWaitForTheHourlyLimit(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	for seed := range uint64(seeds(t, 10)) {
		a := newSmallApp(t, seed, works)
		isExplained := false
		for job := range 20 {
			a.queued++
			a.pass(2 * time.Minute)
			if a.queued > 0 {
				t.Fatalf("seed %d: job %d still waits: %s", seed, job, a.nodes[0].Decisions(1)[0].Why)
			}
			a.pass(time.Duration(a.rng.IntN(900)) * time.Second)
			isExplained = isExplained || strings.Contains(a.nodes[0].Decisions(1)[0].Why, " stays until ")
		}
		if !isExplained {
			t.Errorf("seed %d: no decision explains why the worker stays", seed)
		}
		a.pass(time.Hour)
		a.live(0, "an hour after the last job")
	}
}

func (a *app) startPair() {
	alive := []string{"a", "b"}
	a.nodes = []*ec2.Scheduler{a.node(member("a", &alive)), a.node(member("b", &alive))}
	a.pass(time.Minute)
}

func TestScheduler_bothNodesExplainWhyAWorkerStays(t *testing.T) {
	a := newSmallApp(t, 1, works)
	a.cfg.LaunchesPerHour = 1
	a.startPair()
	a.queued = 1
	for range 30 {
		a.pass(10 * time.Second)
		a.exchange()
	}
	for i, s := range a.nodes {
		if why := s.Decisions(1)[0].Why; !strings.Contains(why, " stays until 13:01:10 UTC") {
			t.Errorf("node %d: %s", i, why)
		}
	}
}

func TestStall_reportsALimitAtBothNodesAfterFiveMinutes(t *testing.T) {
	for name, c := range map[string]struct {
		set  func(a *app)
		want ec2.Limit
	}{
		"hour":    {func(a *app) { a.cfg.LaunchesPerHour = 1 }, ec2.HeldHour},
		"budget":  {func(a *app) { a.cfg.BudgetPerDay = -1 }, ec2.HeldBudget},
		"price":   {func(a *app) { a.cfg.BudgetPerDay, a.cfg.Prices = 5, nil }, ec2.HeldPrice},
		"maximum": {func(a *app) { a.cfg.Max = 0 }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			a := newSmallApp(t, 1, works)
			c.set(a)
			a.startPair()
			expect := func(want ec2.Limit, when string) {
				t.Helper()
				a.exchange()
				for i, s := range a.nodes {
					if got := s.Stall(a.now).Limit; got != want {
						t.Errorf("%s, node %d is stalled by %q, want %q", when, i, got, want)
					}
				}
			}
			a.queued = 1
			a.pass(10 * time.Second)
			for _, i := range a.cloud.Alive() {
				a.cloud.Shutdown(i.ID)
			}
			a.pass(4*time.Minute + 30*time.Second)
			expect("", "before five minutes")
			a.pass(time.Minute)
			expect(c.want, "after five minutes")
			a.queued = 0
			a.pass(20 * time.Second)
			expect("", "without jobs")
		})
	}
}

func TestStall_reportsABlockedVersionAtBothNodesAtOnce(t *testing.T) {
	a := newSmallApp(t, 1, neverStarts)
	a.startPair()
	a.queued = 1
	for range 60 {
		a.pass(10 * time.Second)
		a.exchange()
		if f := a.nodes[0].Fleet(a.now).Failures; len(f) > 0 && f[0].IsBlocked() {
			break
		}
	}
	a.pass(10 * time.Second)
	for i, s := range a.nodes {
		if kinds := s.Stall(a.now).Kinds; len(kinds) != 1 || kinds[0].Blocked != "app@1" {
			t.Errorf("node %d has %+v", i, kinds)
		}
	}
}

// newAppWithBudget returns an app with a budget that it never spends, on a cloud with the given options.
func newAppWithBudget(t *testing.T, options ec2test.Options) *app {
	a := newApp(t, 1, works)
	a.world = newWorld(t, 1, options)
	a.reconfigure(func(c *ec2.Config) { c.Max, c.LaunchesPerHour, c.BudgetPerDay = 2, 2, 100 })
	return a
}

func TestScheduler_workerStaysWithABudgetAndAFullQuota(t *testing.T) {
	calls := 0
	a := newAppWithBudget(t, ec2test.Options{Quota: func(ec2test.Instance, []ec2test.Instance) string {
		calls++
		if calls == 2 {
			return "VcpuLimitExceeded"
		}
		return ""
	}})
	a.queued, a.takes = 16, 3*time.Minute
	a.pass(12 * time.Minute)
	a.expect("after more jobs than the quota has room for", 1, 0)
	a.queued = 1
	a.pass(10 * time.Minute)
	a.expect("after the last launch of the hour", 2, 1)
}

func TestStall_shortageIsNoUnknownPrice(t *testing.T) {
	a := newAppWithBudget(t, ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action != "RunInstances" {
			return nil
		}
		return &ec2test.Fault{Code: "InsufficientInstanceCapacity", Status: 500}
	}})
	a.expectRollout(ec2.RolloutHeld, "no slot is usable")
	a.queued = 1
	for range 30 {
		a.pass(time.Minute)
		if limit := a.nodes[0].Stall(a.now).Limit; limit == ec2.HeldPrice {
			t.Fatalf("stalled by %q: %s", limit, a.nodes[0].Decisions(1)[0].Why)
		}
	}
}
