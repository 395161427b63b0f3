package ec2

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// These tests build each part without a Scheduler or a cloud.

// newTestEnv returns an env with n machines, i-0 and up, that were launched at noon and cost a dollar an hour.
func newTestEnv(n int) env {
	inv := &inventory{machines: map[string]*machine{}, peerWorkers: map[string]Worker{}}
	for i := range n {
		id := fmt.Sprint("i-", i)
		inv.machines[id] = &machine{Instance: Instance{ID: id, LaunchedAt: noon}, price: 1, presumedAliveUntil: noon.Add(24 * time.Hour)}
	}
	return env{cfg: new(planConfig()), log: slog.New(slog.DiscardHandler), inventory: inv, wakeSoon: func() {}}
}

func TestInventory_unlistedWorkersHaveARecentReportAndNoMachine(t *testing.T) {
	inv := newTestEnv(1).inventory
	inv.localWorkers = []Worker{{Instance: "i-0", SeenAt: noon}, {Instance: "i-new", SeenAt: noon}, {Instance: "i-old"}}

	if got := inv.unlistedWorkers(noon); len(got) != 1 || got[0].Instance != "i-new" {
		t.Errorf("got %+v, want only i-new", got)
	}
}

func TestLaunchTracker_doublesItsBackoffWhileThrottled(t *testing.T) {
	launches := newLaunchTracker(newTestEnv(0), func(n int64) int64 { return n / 2 })
	for _, want := range []time.Duration{6 * time.Second, 11 * time.Second, 21 * time.Second} {
		launches.recordLaunch(noon, Slot{}, Instance{}, NewRefusal("RequestLimitExceeded", ""))

		var in Input
		launches.fillInput(noon, &in)
		if got := in.PausedUntil.Sub(noon); got != want {
			t.Errorf("got a pause of %s, want %s", got, want)
		}
	}
}

func TestBill_countsAnEndedMachineOnce(t *testing.T) {
	b := bill{env: newTestEnv(2), billed: map[string]time.Time{}}
	ended := b.inventory.machines["i-0"]
	ended.endedAt = noon.Add(time.Hour)
	b.addEnded(ended.endedAt, ended)
	b.addEnded(ended.endedAt, ended)

	if got, _ := b.spentToday(noon.Add(2 * time.Hour)); got != 3 {
		t.Errorf("got $%g, want $3", got)
	}
}

func TestEstimates_countABootOnce(t *testing.T) {
	e := estimates{boot: 100 * time.Second}
	m := &machine{Instance: Instance{LaunchedAt: noon}, worker: &Worker{Leased: true, LeasedAt: noon.Add(50 * time.Second)}}
	e.observeBoot(new(planConfig()), m)
	e.observeBoot(new(planConfig()), m)

	if e.boot != 90*time.Second {
		t.Errorf("got %s, want 1m30s", e.boot)
	}
}

func TestProgramTracker_prefersAWorkersReportToTheSettings(t *testing.T) {
	programs := programTracker{env: newTestEnv(1), shapes: Shapes{}}
	programs.cfg.Shapes = Shapes{"c7a.large": {Cores: 2}}
	programs.inventory.machines["i-0"].Type = "c7a.large"
	programs.observe(noon, Demand{Offers: map[string]jobs.Needs{"i-0": {Cores: 1}}}, 0)

	if got := programs.knownShapes()["c7a.large"].Cores; got != 1 {
		t.Errorf("got %d cores, want 1", got)
	}
}

func TestVersionTracker_countsFailuresOnlyAtTheLeader(t *testing.T) {
	p := registry.Program{ID: jobs.ID{1}, Name: "app", Version: "1"}
	versions := versionTracker{env: newTestEnv(failLimit)}
	for _, m := range versions.inventory.machines {
		m.handlers.versions = []Version{{ID: p.ID.String(), State: VersionFailed}}
	}

	for _, leads := range []bool{false, true} {
		versions.observe(noon, Demand{Handlers: registry.Programs{p}}, nil, nodeStatus{leads: leads})
		if r := versions.records[p.ID.String()]; r.IsBlocked() != leads {
			t.Errorf("leads %t: got blocked %t", leads, r.IsBlocked())
		}
	}
}

func TestRolloutTracker_isDoneOnceTheVersionIsReady(t *testing.T) {
	p := &registry.Program{ID: jobs.ID{1}, Name: "app", Version: "1"}
	id := p.ID.String()
	versions := &versionTracker{newest: map[string]*registry.Program{id: p}}
	rollouts := rolloutTracker{env: newTestEnv(1), versions: versions, byKey: map[string]*rollout{}}
	rollouts.cfg.Runs = registry.RunsBoth
	r := rollouts.renew(noon, rolloutKey(id, "caller"))

	for _, c := range []struct {
		report VersionState
		want   RolloutState
	}{{VersionStarting, RolloutWaiting}, {VersionReady, RolloutDone}} {
		rollouts.inventory.machines["i-0"].handlers = machineHandlers{hasResponded: true, versions: []Version{{ID: id, State: c.report}}}
		rollouts.observe(noon, true)
		if r.State != c.want {
			t.Errorf("%s: got %+v, want %s", c.report, r.Rollout, c.want)
		}
	}
}

func TestQuarantineTracker_pausesLaunchesAfterASeries(t *testing.T) {
	var pause launchPause
	quarantines := quarantineTracker{env: newTestEnv(failLimit), pauseLaunches: pause.extend}
	d := Demand{Quarantined: map[string]string{}}

	for n := 1; n <= failLimit; n++ {
		d.Quarantined[fmt.Sprint("i-", n-1)] = "wrong result"
		quarantines.observe(noon, d)
		if isPaused := pause.until.After(noon); isPaused != (n == failLimit) {
			t.Errorf("after %d quarantines: got paused %t", n, isPaused)
		}
	}
}

func TestOrderTracker_keepsATerminationUntilTheInstanceHasEnded(t *testing.T) {
	orders := orderTracker{env: newTestEnv(1), byInstance: map[string]operatorOrder{}}
	orders.add("i-0", Terminate)
	orders.add("i-0", Drain)
	orders.dropOld(noon)
	if got := orders.format(); !slices.Equal(got, []string{"i-0 terminate"}) {
		t.Errorf("got %q, want the order to terminate", got)
	}

	orders.inventory.machines["i-0"].endedAt = noon
	orders.dropOld(noon)
	if got := orders.format(); got != nil {
		t.Errorf("got %q after the instance has ended", got)
	}
}
