package ec2

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

func TestNextLaunchAt_isWhenTheCountFallsBelowANonZeroLimit(t *testing.T) {
	launches := []time.Time{noon, noon.Add(time.Minute), noon.Add(2 * time.Minute)}
	for limit, want := range map[int]time.Time{-1: {}, 2: noon.Add(61 * time.Minute), 3: noon.Add(time.Hour), 4: {}} {
		s := Scheduler{cfg: Config{LaunchesPerHour: limit}, leading: true, launches: launchTracker{counts: launchCounts{lastHour: launches}}}
		if got := s.nextLaunchAt(); !got.Equal(want) {
			t.Errorf("limit %d: got %v, want %v", limit, got, want)
		}
	}
}

func TestPlan_keepsOneHealthyWorkerOnlyForTheHourlyLimit(t *testing.T) {
	failed := Version{Kind: "app@2", State: VersionFailed}
	for name, c := range map[string]struct {
		set  func(c *Config, in *Input)
		want string // the instances that are not drained or terminated
	}{
		"limit used up":    {func(*Config, *Input) {}, "i-0"},
		"a launch is left": {func(_ *Config, in *Input) { in.NextLaunchAt = time.Time{} }, ""},
		"maximum of 0":     {func(c *Config, _ *Input) { c.Max = 0 }, ""},
		"paused":           {func(_ *Config, in *Input) { in.PausedUntil, in.Pause = noon.Add(time.Second), OperatorPause }, ""},
		"budget left":      {func(c *Config, _ *Input) { c.BudgetPerDay = 5 }, "i-0"},
		"budget spent":     {func(c *Config, in *Input) { c.BudgetPerDay, in.Spent = 5, 5 }, ""},
		"budget too small": {func(c *Config, in *Input) { c.BudgetPerDay, in.Spent = 5, 4.999 }, ""},
		"budget of 0":      {func(c *Config, _ *Input) { c.BudgetPerDay = -1 }, ""},
		"no price":         {func(c *Config, in *Input) { c.BudgetPerDay, in.Price = 5, 0 }, ""},
		"one drained":      {func(_ *Config, in *Input) { in.Machines[0].Ordered = Drain }, "i-1"},
		"all drained":      {func(_ *Config, in *Input) { in.Machines[0].Ordered, in.Machines[1].Ordered = Drain, Drain }, ""},
		"quarantined":      {func(_ *Config, in *Input) { in.Machines[0].Quarantined = "wrong" }, "i-1"},
		"silent":           {func(_ *Config, in *Input) { in.Machines[0].Worker.SeenAt = noon.Add(-2 * time.Minute) }, "i-1"},
		"booting":          {func(_ *Config, in *Input) { in.Machines[0].Worker = nil }, "i-1"},
		"all booting":      {func(_ *Config, in *Input) { in.Machines[0].Worker, in.Machines[1].Worker = nil, nil }, "i-0"},
		"no sandbox":       {func(_ *Config, in *Input) { in.Machines[0].WithoutPrograms = true }, "i-1"},
		"failed version":   {func(_ *Config, in *Input) { in.Machines[0].Versions = []Version{failed} }, "i-1"},
		"older version": {func(_ *Config, in *Input) {
			in.Machines[0].Versions = []Version{failed, {Kind: "app@1", State: VersionReady}}
		}, "i-0"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := planConfig()
			cfg.LaunchesPerHour = 3
			in := planInput(cfg)
			in.LaunchesLastHour, in.NextLaunchAt = 3, noon.Add(20*time.Minute)
			in.Price = 0.1
			in.SurplusSince = noon.Add(-surplusHoldTime)
			in.Machines = []Machine{worked(0, 5*time.Minute, 0), worked(1, 5*time.Minute, 0)}
			c.set(&cfg, in)
			d := Plan(noon, cfg, in)
			var kept []string
			for _, m := range in.Machines {
				if !strings.Contains(told(d), m.ID) {
					kept = append(kept, m.ID)
				}
			}
			if got := strings.Join(kept, " "); got != c.want || strings.Contains(told(d), "launch") {
				t.Fatalf("kept %q, want %q: %s", got, c.want, d.Why)
			}
			_, isIdle := d.Idle[c.want]
			if isIdle && (d.Idle[c.want] != time.Hour || !strings.Contains(d.Why, c.want+" stays until 12:20:00 UTC")) {
				t.Errorf("idle timeouts %v: %s", d.Idle, d.Why)
			}
		})
	}
}

func TestPlan_holdsASpareWorkerNearTheHourlyLimitWhileWorkContinues(t *testing.T) {
	for name, c := range map[string]struct {
		set  func(c *Config, in *Input)
		want time.Duration
	}{
		"near the limit":      {func(*Config, *Input) {}, maxHold},
		"far from it":         {func(_ *Config, in *Input) { in.LaunchesLastHour = 2 }, shortIdle},
		"limit below maximum": {func(c *Config, in *Input) { c.LaunchesPerHour, in.LaunchesLastHour = 5, 2 }, maxHold},
		"limit of 0":          {func(c *Config, _ *Input) { c.LaunchesPerHour = -1 }, shortIdle},
		"work has ended":      {func(_ *Config, in *Input) { in.ArrivedAt = noon.Add(-longIdle) }, shortIdle},
		"scaled time":         {func(c *Config, _ *Input) { c.TimeScale = 2 }, maxHold / 2},
	} {
		cfg := planConfig()
		in := planInput(cfg)
		in.LaunchesLastHour, in.ArrivedAt = 25, noon
		in.SurplusSince = noon.Add(-surplusHoldTime)
		in.Machines = []Machine{worked(0, time.Hour, 0), worked(1, time.Hour, 0)}
		c.set(&cfg, in)
		d := Plan(noon, cfg, in)
		isKept := told(d) == "" && strings.Contains(d.Why, "--max-launches-per-hour")
		if d.Idle["i-1"] != c.want || isKept != (c.want > shortIdle) {
			t.Errorf("%s: idle timeout %v, want %v: %s", name, d.Idle["i-1"], c.want, d.Why)
		}
	}
}

func TestPlan_expectedProgramsKeepAFittingMachineAndLaunchNone(t *testing.T) {
	large := jobs.Needs{Cores: 4}
	running := func(n jobs.Needs) []registry.RunningJob {
		return []registry.RunningJob{{Needs: n, Worker: "i-2", Since: noon}}
	}
	for name, c := range map[string]struct {
		backlog registry.ProgramBacklog
		want    string
	}{
		"every type fits": {registry.ProgramBacklog{Running: running(jobs.Needs{})}, ""},
		"one type fits":   {registry.ProgramBacklog{Running: running(large)}, ""},
		"limited kind":    {registry.ProgramBacklog{Running: running(jobs.Needs{}), Limit: &jobs.KindLimit{Concurrency: 2}}, "drain i-0"},
		"no job is open":  {registry.ProgramBacklog{}, "drain i-0"},
	} {
		cfg := planConfig()
		in := planInput(cfg)
		in.Shapes = Shapes{"c7a.large": {Cores: 2}, "c7i.large": large}
		in.SurplusSince = noon.Add(-surplusHoldTime)
		for _, slot := range []int{0, 2} {
			m := worked(slot, time.Hour, 0)
			m.Offer = cfg.Offer(slot)
			in.Machines = append(in.Machines, m)
		}
		in.Programs = []Program{{ProgramBacklog: c.backlog, Rate: 1, Usual: time.Minute, Needs: large, ActiveAt: noon}}
		if d := Plan(noon, cfg, in); told(d) != c.want {
			t.Errorf("%s: %q, want %q: %s", name, told(d), c.want, d.Why)
		}
	}
}
