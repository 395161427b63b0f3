package fleet

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/registry"
	"workmanager/web/api"
)

// oneJob is a backlog of one long chain.
type oneJob struct{ orders ec2.Instructions }

func (b *oneJob) Demand(context.Context) (ec2.Demand, error) {
	d := ec2.Demand{Open: &jobs.Sizes{}, Queued: 1}
	d.Open.Add(1 << 40)
	return d, nil
}

func (b *oneJob) Instruct(_ context.Context, o ec2.Instructions) error { b.orders = o; return nil }

// brokenHandler is a backlog of one job for a handler program.
type brokenHandler struct{ oneJob }

func (*brokenHandler) Demand(context.Context) (ec2.Demand, error) {
	p := registry.Program{Name: "app", Version: "1", Serves: []string{"k"}, As: "web"}
	k := registry.ProgramBacklog{Kind: "k", Handler: &p, Run: time.Second, Queued: []registry.QueuedJobs{{Count: 1}}}
	return ec2.Demand{Programs: []registry.ProgramBacklog{k}, Handlers: registry.Programs{p}}, nil
}

func TestFleet_onlyItsOwnRouteHasTheStderrOfAFailedVersion(t *testing.T) {
	now := func() time.Time { return time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC) }
	cfg := ec2test.Config()
	cfg.Runs, cfg.Shapes = registry.RunsHandlers, shapesOf(cfg.Types)
	s := ec2.New(cfg, ec2.Deps{Cloud: ec2test.New(ec2test.Options{Now: now}).Cloud("1"), Backlog: &brokenHandler{}})
	m := Manager{Deps: Deps{Backlog: &oneJob{}, Now: now}}
	m.scheduler.Store(s)
	for range 2 {
		if err := s.Step(t.Context(), now()); err != nil {
			t.Fatal(err)
		}
		m.ReportHandlers(m.Status(0).Instances[0].ID, []api.HandlerVersion{{ID: jobs.ID{}.String(), Kind: "app@1", State: api.HandlerFailed, Error: "exit status 3", Stderr: "hunter2"}})
	}
	full, _ := m.Fleet(t.Context())
	if got := full.Instances[0].Handlers; got != "app@1 failed" {
		t.Errorf("handlers: %q", got)
	}
	for name, c := range map[string]struct {
		status              api.FleetStatus
		hasError, hasStderr bool
	}{"fleet": {full, true, true}, "status": {m.Status(5), true, false}, "client": {full.Totals(), false, false}} {
		text, err := json.Marshal(c.status)
		if err != nil || strings.Contains(string(text), "exit status 3") != c.hasError || strings.Contains(string(text), "hunter2") != c.hasStderr {
			t.Errorf("%s: %s, %v", name, text, err)
		}
	}
}

func TestFleet_as_the_API_shows_it(t *testing.T) {
	now := time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	cfg := ec2.DefaultConfig()
	cfg.Cluster, cfg.Types, cfg.Subnets, cfg.Prices = "test", []string{"c7a.large"}, []ec2.Subnet{{ID: "subnet-a", Zone: "zone-a"}}, map[string]float64{"c7a.large": 0.1}
	cloud := ec2test.New(ec2test.Options{Now: func() time.Time { return now }, Boot: 20 * time.Second})
	b := &oneJob{}
	f := Manager{Deps: Deps{Backlog: &oneJob{}, Now: func() time.Time { return now }, Log: slog.New(slog.DiscardHandler)}}
	f.scheduler.Store(ec2.New(cfg, ec2.Deps{Cloud: cloud.Cloud("1"), Backlog: b, OnDecision: f.onDecision}))
	step := func() {
		t.Helper()
		decided := f.Decided()
		if err := f.scheduler.Load().Step(t.Context(), now); err != nil {
			t.Fatal(err)
		}
		select {
		case <-decided:
		default:
			t.Error("nobody is told of a decision")
		}
		now = now.Add(10 * time.Second)
	}
	step()
	step()
	got, err := f.Fleet(t.Context())
	if err != nil || len(got.Instances) != 1 || len(got.Decisions) != 2 {
		t.Fatalf("Fleet() = %+v, %v", got, err)
	}
	i := got.Instances[0]
	if i.State != "pending" || i.Type != "c7a.large" || i.Zone == "" || *i.PricePerHour != 0.1 || i.SeenAt != nil || !i.LaunchedAt.Equal(now.Add(-20*time.Second)) {
		t.Errorf("instance %+v", i)
	}
	if *got.PricePerHour != 0.1 || got.Kind != "ec2" || got.Max != 10 || got.Have != 1 || got.DrainSeconds != 300 || got.SpentToday <= 0 {
		t.Errorf("fleet %+v", got)
	}
	if got.Launched != 1 || got.Refused != 0 {
		t.Errorf("%d launched, %d refused, want 1 and 0", got.Launched, got.Refused)
	}
	d := got.Decisions[1]
	if d.Times != 1 || len(d.Actions) != 1 || d.Actions[0].Do != "launch" || len(d.Outcome) != 1 || d.Why == "" || got.Decisions[0].Actions == nil {
		t.Errorf("decisions %+v", got.Decisions)
	}
	if err := f.Order(t.Context(), api.FleetDrain, i.ID); err != nil {
		t.Fatal(err)
	}
	step()
	if len(b.orders.Drain) != 1 || b.orders.Drain[0] != i.ID {
		t.Errorf("workers are told %+v", b.orders)
	}
	if err := f.Order(t.Context(), api.FleetPause, ""); err != nil {
		t.Fatal(err)
	}
	if err := f.Order(t.Context(), api.FleetDrain, "i-03c6ef372fe94f82a"); err != nil { // the one in its place
		t.Fatal(err)
	}
	step()
	if got, _ := f.Fleet(t.Context()); got.Paused == "" || !got.PauseAsked || got.Instances[0].State != "draining" || got.Decisions[0].Held != "paused" {
		t.Errorf("fleet %+v", got)
	}
	unknown := fleetStatus(ec2.Fleet{Machines: []ec2.FleetMachine{{Price: 0.1}, {}}})
	if unknown.PricePerHour != nil || unknown.Instances[1].PricePerHour != nil || *unknown.Instances[0].PricePerHour != 0.1 {
		t.Errorf("with a price that is not known: %+v", unknown)
	}
	if err := f.Order(t.Context(), api.FleetTerminate, "i-unknown"); jobs.CodeOf(err) != jobs.CodeNotFound {
		t.Errorf("Order() of an unknown instance = %v", err)
	}
}

// TestFleet_of_EC2_needs_keys: no node starts with a fleet that cannot begin.
func TestFleet_of_EC2_needs_keys(t *testing.T) {
	if _, err := New(Config{Kind: EC2}, Deps{Cluster: "test"}); err == nil || !strings.Contains(err.Error(), "--fleet ec2 needs --keys") {
		t.Errorf("New() = %v", err)
	}
}

// TestFleet_counts: what boots is not running, and what ends is neither.
func TestFleet_counts(t *testing.T) {
	phases := []string{"pending", "booting", "working", "idle", "silent", "draining", "ending", "stopped"}
	var f ec2.Fleet
	for _, p := range phases {
		f.Machines = append(f.Machines, ec2.FleetMachine{Phase: p})
	}
	if st := fleetStatus(f); st.Booting != 2 || st.Running != 4 {
		t.Errorf("%d booting and %d running of one of each phase, want 2 and 4", st.Booting, st.Running)
	}
	f.Machines = []ec2.FleetMachine{
		{Price: 0.36, Worker: ec2.Worker{Rate: 1e6}}, {Price: 0.72, Worker: ec2.Worker{Rate: 2e6}},
		{Price: 9}, {Worker: ec2.Worker{Rate: 9e9}}, // of these the one or the other is not known
	}
	if got, want := fleetStatus(f).IterationPrice, 1.08/3600/3e6; got < 0.999*want || got > 1.001*want {
		t.Errorf("an iteration costs $%g, want %g", got, want)
	}
	if got := fleetStatus(ec2.Fleet{}).IterationPrice; got != 0 {
		t.Errorf("an iteration costs $%g where nothing is known", got)
	}
}

func TestFleetStatus_clientsSeeTheSpotRefusal(t *testing.T) {
	const want = "UnauthorizedOperation"
	if got := fleetStatus(ec2.Fleet{SpotRefusal: want}).Totals().SpotRefusal; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
