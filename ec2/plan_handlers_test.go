package ec2_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
)

const secret = "password=hunter2"

// start returns the state of a version at some time after its worker has begun it. "" ends the instance.
type start func(instance string, since time.Duration) ec2.VersionState

func after(d time.Duration, first, then ec2.VersionState) start {
	return func(_ string, since time.Duration) ec2.VersionState {
		if since < d {
			return first
		}
		return then
	}
}

var (
	works       = after(20*time.Second, ec2.VersionStarting, ec2.VersionReady)
	neverStarts = after(30*time.Second, ec2.VersionStarting, ec2.VersionFailed)
)

// app simulates a handler program on the workers of a fleet, in steps of one second.
type app struct {
	*world
	cfg     ec2.Config
	nodes   []*ec2.Scheduler
	program registry.Program
	start   start
	takes   time.Duration
	arrive  func(second int) int64
	isIdle  bool            // ready processes take no job
	isMute  map[string]bool // workers that do not run handlers; "" is all
	outside int             // slots of a worker outside the fleet
	isStuck bool            // that worker asks, and takes no job

	queued, ended int64
	running       []registry.RunningJob
	workers       map[string]*appWorker
	given         ec2.Instructions
}

type appWorker struct {
	busyAt   time.Time
	began    map[jobs.ID]time.Time
	versions map[jobs.ID]ec2.Version
}

func newApp(t *testing.T, seed uint64, s start) *app {
	a := &app{world: newWorld(t, seed, ec2test.Options{}), cfg: ec2test.Config(), start: s, takes: 10 * time.Second, workers: map[string]*appWorker{}}
	a.cfg.Runs = registry.RunsHandlers
	a.cfg.Shapes = ec2.Shapes{"c7a.large": {Cores: 2}, "c7i.large": {Cores: 2}}
	a.nodes = []*ec2.Scheduler{a.node(ec2.Deps{})}
	a.deploy(s)
	return a
}

func (a *app) node(deps ec2.Deps) *ec2.Scheduler {
	deps.Backlog = a
	return a.scheduler("", a.cfg, deps)
}

// deploy registers the next version.
func (a *app) deploy(s start) {
	n := a.program.ID[0] + 1
	a.start = s
	a.program = registry.Program{ID: jobs.ID{n}, Name: "app", Version: fmt.Sprint(n), Serves: []string{"thumbnail"}, As: "web", Slots: 8}
}

func (a *app) Demand(context.Context) (ec2.Demand, error) {
	p := a.program
	k := registry.ProgramBacklog{Kind: "thumbnail", Handler: &p, Run: a.takes, Measured: a.ended > 0, Ended: a.ended, Running: slices.Clone(a.running)}
	if a.queued > 0 {
		k.Queued = []registry.QueuedJobs{{Count: a.queued}}
	}
	k.Workers = slices.Collect(maps.Keys(a.workers)) // an offer outlasts its instance
	if a.outside > 0 {
		k.Workers = append(k.Workers, "laptop")
	}
	d := ec2.Demand{Programs: []registry.ProgramBacklog{k}, Handlers: registry.Programs{p}}
	for _, i := range a.cloud.Alive() {
		if a.workers[i.ID] != nil {
			d.Workers = append(d.Workers, ec2.Worker{Instance: i.ID, Lanes: 16, Rate: 16e6, SeenAt: a.now})
		}
	}
	return d, nil
}

func (a *app) Instruct(_ context.Context, o ec2.Instructions) error { a.given = o; return nil }

func (a *app) pass(d time.Duration) {
	for range d / time.Second {
		a.now = a.now.Add(time.Second)
		if a.arrive != nil {
			a.queued += a.arrive(int(a.now.Sub(epoch).Seconds()))
		}
		a.finish()
		for _, i := range a.cloud.Alive() {
			if a.now.Sub(i.LaunchedAt) >= a.boot {
				a.work(i.ID)
			}
		}
		if !a.isStuck {
			a.take("laptop", a.outside)
		}
		if a.now.Second()%10 == 0 {
			a.decide()
		}
	}
}

func (a *app) decide() {
	for _, s := range a.nodes {
		if err := s.Step(a.t.Context(), a.now); err != nil {
			a.t.Fatal(err)
		}
	}
	if len(a.nodes) == 2 && a.now.Unix()%120 == 0 { // packing is slow
		for i, s := range a.nodes {
			if err := a.nodes[1-i].Receive(a.now, s.Share(a.now)); err != nil {
				a.t.Fatal(err)
			}
		}
	}
}

func (a *app) finish() {
	before := len(a.running)
	a.running = slices.DeleteFunc(a.running, func(j registry.RunningJob) bool { return a.now.Sub(j.Since) >= a.takes })
	a.ended += int64(before - len(a.running))
}

// take fills a worker's slots, and reports whether the worker has work. Short jobs end at once.
func (a *app) take(worker string, slots int) (isBusy bool) {
	if a.takes < time.Second {
		n := min(a.queued, int64(slots)*int64(time.Second/a.takes))
		a.queued -= n
		a.ended += n
		return n > 0
	}
	held := 0
	for _, j := range a.running {
		if j.Worker == worker {
			held++
		}
	}
	for ; a.queued > 0 && held < slots; held++ {
		a.queued--
		a.running = append(a.running, registry.RunningJob{Worker: worker, Since: a.now, Owner: "web"})
	}
	return held > 0
}

func (a *app) work(id string) {
	w := a.workers[id]
	if w == nil {
		w = &appWorker{busyAt: a.now, began: map[jobs.ID]time.Time{}, versions: map[jobs.ID]ec2.Version{}}
		a.workers[id] = w
	}
	if !a.isMute[id] && !a.isMute[""] && !a.runVersions(id, w) {
		a.cloud.Shutdown(id)
		return
	}
	idle, isOrdered := a.given.Idle[id]
	isIdle := (idle > 0 || !isOrdered) && a.now.Sub(w.busyAt) >= cmp.Or(idle, 90*time.Second)
	isDrained := slices.Contains(a.given.Drain, id) && !a.take(id, 0)
	if isIdle || isDrained {
		a.cloud.Shutdown(id)
	}
}

// runVersions advances and reports a worker's versions. It returns false if the instance dies.
func (a *app) runVersions(id string, w *appWorker) bool {
	newest := a.program.ID
	if w.began[newest].IsZero() {
		w.began[newest] = a.now
	}
	state := a.start(id, a.now.Sub(w.began[newest]))
	if state == "" {
		return false
	}
	maps.DeleteFunc(w.versions, func(_ jobs.ID, v ec2.Version) bool { return state == ec2.VersionReady || v.State != ec2.VersionReady })
	w.versions[newest] = ec2.Version{ID: newest.String(), Kind: a.program.Kind(), State: state}
	var report []ec2.Version
	slots := 0
	for _, v := range w.versions {
		if v.State == ec2.VersionFailed {
			v.Error, v.Stderr = "exit status 1", secret
		}
		if v.State == ec2.VersionReady && !a.isIdle && !slices.Contains(a.given.Drain, id) {
			slots = a.program.Slots
		}
		report = append(report, v)
	}
	if a.take(id, slots) || state == ec2.VersionStarting || a.isIdle && state == ec2.VersionReady {
		w.busyAt = a.now
	}
	for _, s := range a.nodes {
		s.ReportHandlers(id, report)
	}
	return true
}

func (a *app) expect(when string, launches, alive int) {
	a.t.Helper()
	if l, n := len(a.cloud.All()), len(a.cloud.Alive()); l != launches || n != alive {
		a.t.Fatalf("%s: %d launches and %d alive, want %d and %d; %s", when, l, n, launches, alive, a.nodes[0].Decisions(1)[0].Why)
	}
}

func (a *app) unfit(node int) string { return a.nodes[node].Unfit(a.now, &a.program, jobs.Needs{}) }

func TestHandlers_scaleFromNoneToTheBacklogAndBack(t *testing.T) {
	a := newApp(t, 1, works)
	a.pass(time.Minute)
	a.expect("without jobs", 0, 0)
	a.queued, a.takes = 24, time.Hour
	a.pass(30 * time.Minute)
	a.expect("with 24 long jobs and 8 slots", 3, 3)
	a.pass(40 * time.Minute)
	a.expect("afterwards", 3, 0)
	if a.ended != 24 {
		t.Errorf("%d jobs ended", a.ended)
	}
}

func TestHandlers_trickleOfShortJobsKeepsOneInstance(t *testing.T) {
	for _, period := range []int{1, 7, 45, 80} {
		a := newApp(t, 1, works)
		a.takes = 10 * time.Millisecond
		a.arrive = func(second int) int64 { return int64(1 - min(second%period, 1)) }
		a.pass(time.Hour)
		a.expect(fmt.Sprint("a job every ", period, " s"), 1, 1)
		a.arrive = nil
		a.pass(2 * time.Minute)
		a.expect("afterwards", 1, 0)
	}
}

func TestHandlers_fleetIsOverflowForOutsideWorkers(t *testing.T) {
	a := newApp(t, 1, works)
	a.outside, a.takes = 8, 2*time.Second
	a.arrive = func(second int) int64 { return int64(2 + 20*(1-min(second%30, 1))) } // queued at some decisions
	a.pass(time.Hour)
	a.expect("while the outside worker keeps up", 0, 0)
	said(t, a.nodes[0], "workers outside the fleet can finish")

	a.queued += 20_000
	a.pass(time.Minute)
	launches := len(a.cloud.All())
	if launches == 0 {
		t.Fatal("nothing is launched for a burst")
	}
	a.pass(time.Hour)
	a.expect("after the burst, although jobs keep coming", launches, 0)

	a.isStuck, a.arrive = true, nil
	a.queued++ // far less than the worker could finish
	a.pass(4 * time.Minute)
	a.expect("within the drain time", launches, 0)
	a.pass(2 * time.Minute)
	a.expect("when the outside worker takes no job", launches+1, 1)
}

func TestHandlers_brokenVersionIsBlockedAndTriedThreeTimes(t *testing.T) {
	a := newApp(t, 1, neverStarts)
	a.queued = 5
	a.pass(10 * time.Minute)
	a.expect("blocked", 3, 0)
	failures := a.nodes[0].Fleet(a.now).Failures
	if len(failures) != 1 || failures[0].Error != "exit status 1" || failures[0].Stderr != secret {
		t.Fatalf("failures: %+v", failures)
	}
	if why := a.unfit(0); !strings.Contains(why, "the next trial is at "+failures[0].TrialAt.Format(time.TimeOnly)) || strings.Contains(why, secret) {
		t.Errorf("Unfit() = %q", why)
	}
	for i, delay := range []time.Duration{15 * time.Minute, time.Hour, 4 * time.Hour} {
		a.pass(a.nodes[0].Fleet(a.now).Failures[0].FailedAt.Add(delay).Sub(a.now) - time.Second)
		a.expect("before a trial", 3+i, 0)
		a.pass(5 * time.Minute)
		a.expect("after a trial", 4+i, 0)
	}
	a.now = a.now.Add(25 * time.Hour)
	a.pass(10 * time.Minute)
	a.expect("after the last trial", 6, 0)
	said(t, a.nodes[0], "no trial is left")

	a.nodes[0].Pause(true)
	a.nodes[0].Pause(false)
	a.pass(10 * time.Minute)
	a.expect("after pause and resume", 9, 0)

	a.deploy(works)
	a.pass(10 * time.Minute)
	a.expect("with a new version", 10, 0)
	if a.ended != 5 || len(a.nodes[0].Fleet(a.now).Failures) > 0 {
		t.Errorf("%d jobs ended; failures: %+v", a.ended, a.nodes[0].Fleet(a.now).Failures)
	}
}

func TestHandlers_spotInterruptionIsNoFailure(t *testing.T) {
	a := newApp(t, 1, after(4*time.Minute, ec2.VersionStarting, ec2.VersionReady))
	a.cfg.Spot = true
	a.nodes[0] = a.node(ec2.Deps{})
	a.queued, a.takes = 24, time.Hour
	a.pass(2 * time.Minute)
	a.expect("while the version starts", 3, 3)
	for _, i := range a.cloud.Alive() {
		a.cloud.Reclaim(i.ID)
	}
	a.pass(3 * time.Minute)
	a.expect("after the interruption", 6, 3)
	if f := a.nodes[0].Fleet(a.now).Failures; len(f) > 0 {
		t.Errorf("failures: %+v", f)
	}
}

func TestHandlers_slowTrialThatSucceedsUnblocks(t *testing.T) {
	a := newApp(t, 1, neverStarts)
	a.queued, a.takes = 24, time.Hour
	a.pass(10 * time.Minute)
	a.expect("blocked", 3, 0)
	a.start = after(4*time.Minute, ec2.VersionStarting, ec2.VersionReady)
	a.pass(10 * time.Minute)
	a.expect("during the trial", 4, 1)
	a.pass(20 * time.Minute)
	a.expect("after it", 6, 3)
	if why := a.unfit(0); why != "" {
		t.Errorf("Unfit() = %q", why)
	}
}

func TestHandlers_failedRolloutKeepsTheOldVersionRunning(t *testing.T) {
	a := newApp(t, 1, works)
	a.queued, a.takes = 100_000, time.Second
	a.pass(3 * time.Minute)
	a.expect("before the rollout", 12, 12)
	a.deploy(neverStarts)
	a.pass(10 * time.Minute)
	a.expect("after it", 12, 12)
	if a.unfit(0) == "" {
		t.Error("the new version is not blocked")
	}
	a.pass(15 * time.Minute)
	if a.ended != 100_000 || len(a.cloud.Alive()) > 0 {
		t.Errorf("%d jobs ended, %d instances are left", a.ended, len(a.cloud.Alive()))
	}
}

func TestHandlers_oldInstancesAreDrainedWithoutFailures(t *testing.T) {
	a := newApp(t, 1, works)
	a.cfg.Min, a.isMute = 4, map[string]bool{"": true}
	a.nodes[0] = a.node(ec2.Deps{})
	a.pass(5 * time.Minute)
	a.isMute = map[string]bool{}
	for _, i := range a.cloud.Alive() {
		a.isMute[i.ID] = true
	}
	a.nodes[0] = a.node(ec2.Deps{}) // the upgrade
	a.pass(10 * time.Minute)
	a.expect("without jobs for handlers", 4, 4)
	a.queued = 5
	a.pass(90 * time.Second)
	if f := a.nodes[0].Fleet(a.now).Failures; len(f) > 0 {
		t.Errorf("failures: %+v", f)
	}
	a.pass(5 * time.Minute)
	a.expect("with jobs", 8, 4)
	said(t, a.nodes[0], "its worker does not run handlers")
	if a.ended != 5 {
		t.Errorf("%d jobs ended", a.ended)
	}
}

func TestHandlers_followerKnowsTheBlockAndTheLeadersRelease(t *testing.T) {
	a := newApp(t, 1, neverStarts)
	alive := []string{"a", "b"}
	leader, follower := a.node(member("a", &alive)), a.node(member("b", &alive))
	a.nodes, a.queued = []*ec2.Scheduler{leader}, 5
	a.pass(10 * time.Minute)
	if err := follower.Receive(a.now, leader.Share(a.now)); err != nil {
		t.Fatal(err)
	}
	a.nodes, alive = []*ec2.Scheduler{follower}, []string{"b"}
	a.pass(5 * time.Minute)
	a.expect("after the takeover", 3, 0)
	if f := follower.Fleet(a.now).Failures; len(f) != 1 || f[0].Stderr != secret {
		t.Errorf("failures: %+v", f)
	}

	a.deploy(works)
	alive = []string{"a", "b"}
	a.cfg.Runs = registry.RunsPrograms // shares what a release without handlers shares
	a.nodes = []*ec2.Scheduler{a.node(member("a", &alive)), follower}
	a.pass(5 * time.Minute)
	a.expect("under a leader without handlers", 3, 0)
	if k := follower.Fleet(a.now).Kinds; len(k) != 1 || !strings.Contains(k[0].Why, "launches nothing for handlers: upgrade it") {
		t.Errorf("the follower's kinds: %+v", k)
	}

	if err := follower.Receive(a.now, leader.Share(a.now)); err != nil {
		t.Fatal(err)
	}
	if f := follower.Fleet(a.now).Failures; len(f) > 0 {
		t.Errorf("the peer has brought back the failure of a replaced version: %+v", f)
	}
}

// However a version is broken, its launches are bounded: with one leader or two, restarts, and a minimum.
func TestHandlers_brokenVersionsCostBoundedLaunches(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	for seed := range uint64(seeds(t, tier.Repeats(20, 300))) {
		a := newApp(t, seed, nil)
		rng := a.rng
		a.cfg.Max = 1 + rng.IntN(6)
		a.cfg.Min = rng.IntN(2)
		a.cfg.Spot = seed%8 >= 4
		a.queued, a.takes, a.isIdle = 1+rng.Int64N(100), time.Hour, true
		delays := map[string]time.Duration{}
		const fails, exitsAfterHello, endsInstance, isSilent = 0, 1, 2, 3
		fault := seed % 4
		if fault == endsInstance {
			a.cfg.Min = 0 // --min-workers replaces an instance that dies, whatever the cause
		}
		a.isMute = map[string]bool{"": fault == isSilent}
		a.start = func(id string, since time.Duration) ec2.VersionState {
			delays[id] = cmp.Or(delays[id], time.Duration(1+rng.IntN(300))*time.Second)
			return []start{
				fails:           after(delays[id], ec2.VersionStarting, ec2.VersionFailed),
				exitsAfterHello: after(delays[id], ec2.VersionReady, ec2.VersionFailed),
				endsInstance:    after(delays[id], ec2.VersionStarting, ""),
			}[fault](id, since)
		}
		a.nodes = nil
		for range 1 + rng.IntN(2) {
			a.nodes = append(a.nodes, a.node(ec2.Deps{}))
		}
		restarts := rng.IntN(3)
		for range restarts {
			a.pass(time.Duration(rng.IntN(1200)) * time.Second)
			saved := a.nodes[0].Save()
			a.nodes[0] = a.node(ec2.Deps{})
			if err := a.nodes[0].Restore(saved); err != nil {
				t.Fatal(err)
			}
		}
		isStarting := func(i ec2test.Instance) bool { return a.now.Sub(i.LaunchedAt) < 8*time.Minute }
		for _, delay := range []time.Duration{15 * time.Minute, time.Hour, 4 * time.Hour, 8 * time.Hour} {
			a.pass(20 * time.Minute)
			// The clock must not jump while workers start: they would all time out at once, and --min-workers would launch more.
			for slices.ContainsFunc(a.cloud.Alive(), isStarting) {
				a.pass(time.Minute)
			}
			a.now = a.now.Add(delay)
		}
		a.pass(5 * time.Minute)

		// The first launches, two replacements and three trials. A trial that says hello fills the fleet again.
		// A scheduler counts a silent instance only if it has launched it.
		limit := a.cfg.Max + 2 + 3
		switch {
		case fault == exitsAfterHello:
			limit += 3 * (a.cfg.Max - 1)
		case fault != fails:
			limit = len(a.nodes)*limit + restarts*a.cfg.Max
		}
		limit += a.cfg.Min // replaces the last instance that was drained
		if n := len(a.cloud.All()); n > limit || len(a.cloud.Alive()) != a.cfg.Min || !strings.Contains(a.unfit(0), "no trial is left") {
			t.Errorf("seed %d: %d launches, limit %d; %d alive, want %d; %s", seed, n, limit, len(a.cloud.Alive()), a.cfg.Min, a.unfit(0))
		}
	}
}

func TestPlan_launchesOnlyForWhatTheFleetRuns(t *testing.T) {
	queued := []registry.QueuedJobs{{Count: 16}}
	perCore := &registry.Program{Name: "app", Version: "1", As: "web"}
	sandboxed := registry.ProgramBacklog{Queued: queued}
	served := registry.ProgramBacklog{Queued: queued, Handler: &registry.Program{Name: "app", Version: "1", As: "web", Slots: 8}}
	unregistered := registry.ProgramBacklog{Unserved: registry.UnservedJobs{Count: 300, Owner: "web"}}
	const add = "'workmanager program add NAME --serves k --as web --with DIR -- COMMAND'"
	for name, c := range map[string]struct {
		runs     registry.FleetRuns
		backlog  registry.ProgramBacklog
		launches int
		why      string
	}{
		"slots":             {runs: registry.RunsHandlers, backlog: served, launches: 2},
		"a slot per core":   {runs: registry.RunsBoth, backlog: registry.ProgramBacklog{Queued: queued, Handler: perCore}, launches: 8},
		"sandboxed in both": {runs: registry.RunsBoth, backlog: sandboxed, launches: 8},
		"no handlers":       {backlog: served, why: "restart the nodes with --fleet-runs handlers or both"},
		"no programs":       {runs: registry.RunsHandlers, backlog: sandboxed, why: "restart the nodes with --fleet-runs both"},
		"no opt-in":         {backlog: unregistered, why: "--fleet-runs handlers or both, then run " + add},
		"unregistered":      {runs: registry.RunsHandlers, backlog: unregistered, why: "300 jobs of kind k: no program is registered for this kind: run " + add},
		"either sort":       {runs: registry.RunsBoth, backlog: unregistered, why: add + "; for a command that needs no network, run 'workmanager program add k FILE'"},
		"paused":            {backlog: registry.ProgramBacklog{Unserved: registry.UnservedJobs{Count: 1, Cause: registry.UnservedPaused}}, why: "'workmanager queue resume'"},
		"another client": {
			runs:    registry.RunsHandlers,
			backlog: registry.ProgramBacklog{Handler: perCore, Unserved: registry.UnservedJobs{Count: 1, Cause: registry.UnservedOtherClient, Owner: "anna"}},
			why:     "app@1 serves only the jobs of client web (--as), not the jobs of client anna",
		},
	} {
		cfg := ec2test.Config()
		cfg.Runs = c.runs
		c.backlog.Kind, c.backlog.Run = "k", time.Hour
		in := ec2.Input{Lanes: 16, Boot: time.Minute, Programs: new(ec2.Intake).Programs(epoch, []registry.ProgramBacklog{c.backlog})}
		in.Shapes = ec2.Shapes{"c7a.large": {Cores: 2}}
		for k := range cfg.Max {
			in.Slots = append(in.Slots, ec2.Slot{Slot: k})
		}
		if d := ec2.Plan(epoch, cfg, &in); len(d.Actions) != c.launches || !strings.Contains(d.Why, c.why) {
			t.Errorf("%s: %s; want %d launches and %q", name, d.Why, c.launches, c.why)
		}
	}
}

func TestShare_fitsWithTheOutputOfEveryHandlerProgram(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	noise := func(n int) (text string) {
		for range n {
			text += string(rune('#' + w.rng.IntN(57)))
		}
		return text
	}
	var records []string
	for i := range registry.MaxHandlerPrograms {
		records = append(records, fmt.Sprintf(`"%d":{"kind":"app%[1]d@1","instances":["a","b","c"],"revision":1,"error":%q,"stderr":%q}`, i, noise(1024), noise(2048)))
	}
	cfg := ec2test.Config()
	cfg.Runs = registry.RunsHandlers
	a, b := w.scheduler("a", cfg, ec2.Deps{}), w.scheduler("b", cfg, ec2.Deps{})
	if err := a.Restore([]byte(`{"versions":{` + strings.Join(records, ",") + `}}`)); err != nil {
		t.Fatal(err)
	}
	if err := b.Receive(w.now, a.Share(w.now)); err != nil {
		t.Fatal(err)
	}
	if n := len(b.Fleet(w.now).Failures); n != registry.MaxHandlerPrograms || a.Fleet(w.now).Failures[0].Stderr == "" {
		t.Errorf("the peer knows %d failures, or sharing has dropped the leader's stderr", n)
	}
}
