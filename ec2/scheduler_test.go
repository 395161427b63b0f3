package ec2_test

import (
	"bytes"
	"compress/flate"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
)

var epoch = time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)

// world is a fake cloud with guests that behave as workers do, on a clock of its own.
type world struct {
	t        *testing.T
	now      time.Time
	rng      *rand.Rand
	cloud    *ec2test.EC2
	wanted   int                       // workers that the work keeps busy
	outside  int                       // long hash jobs that workers outside the fleet hold
	short    int                       // queued jobs of a second each
	programs []registry.ProgramBacklog // their queued jobs run on the oldest worker that fits
	// chances of a guest, a tick
	mute, hang, die, deaf float64
	boot                  time.Duration
	skew                  time.Duration // of the nodes' clock against the cloud's

	quarantined map[string]string // instances whose workers are rejected

	guests map[string]*guest
	orders map[string]ec2.Instructions // by the node that gave them

	serving sync.RWMutex // held for reading by requests over HTTP: one whose caller gave up may still run
}

type guest struct {
	silent    bool // will never say a word, or never again
	hasNotice bool // finishes its jobs, whatever it is ordered
	leased    time.Time
	seenAt    time.Time
}

func newWorld(t *testing.T, seed uint64, o ec2test.Options) *world {
	w := &world{
		t: t, now: epoch, rng: rand.New(rand.NewPCG(seed, 7)), boot: 30 * time.Second,
		guests: map[string]*guest{}, orders: map[string]ec2.Instructions{}, quarantined: map[string]string{},
	}
	o.Now, o.Rand = func() time.Time { return w.now }, rand.New(rand.NewPCG(seed, 8))
	if o.Zones == nil {
		o.Zones = map[string]string{"subnet-a": "zone-a", "subnet-b": "zone-b"}
	}
	w.cloud = ec2test.New(o)
	return w
}

// backlog is the world as one node knows it.
type backlog struct {
	w     *world
	node  string
	err   error
	alone bool // no worker calls at this node
}

func (b *backlog) Demand(context.Context) (ec2.Demand, error) {
	d := ec2.Demand{Open: &jobs.Sizes{}, Quarantined: b.w.quarantined}
	chains := 16 * b.w.wanted
	for range chains + b.w.outside {
		d.Open.Add(1 << 40)
	}
	left := chains
	for _, i := range b.w.cloud.Alive() {
		if g := b.w.guests[i.ID]; g != nil && !g.seenAt.IsZero() && !b.alone && b.w.quarantined[i.ID] == "" {
			w := ec2.Worker{Instance: i.ID, Lanes: 16, Rate: 16e6, Leases: min(16, left), Leased: !g.leased.IsZero(), LeasedAt: g.leased.Add(b.w.skew), SeenAt: g.seenAt.Add(b.w.skew)}
			left -= w.Leases
			d.Workers = append(d.Workers, w)
		}
	}
	for range b.w.short {
		d.Open.Add(1e6)
	}
	d.Queued = int64(left + b.w.short)
	d.Others = []ec2.Worker{{Leases: b.w.outside, Remaining: float64(b.w.outside) * (1 << 40)}}
	if b.w.programs != nil {
		b.w.addPrograms(&d)
	}
	return d, b.err
}

func (w *world) addPrograms(d *ec2.Demand) {
	d.Programs = slices.Clone(w.programs)
	d.Offers = map[string]jobs.Needs{}
	for _, i := range w.cloud.Alive() {
		if g := w.guests[i.ID]; g == nil || g.seenAt.IsZero() {
			continue
		}
		cores := ec2.StandardVCPUs(i.Type)
		d.Offers[i.ID] = jobs.Needs{Cores: cores}
		for n := range d.Programs {
			if k := &d.Programs[n]; k.Queued != nil && k.Queued[0].Needs.Cores <= cores {
				job := registry.RunningJob{Worker: i.ID, Needs: k.Queued[0].Needs, Since: w.now.Add(-time.Minute)}
				k.Running = slices.Repeat([]registry.RunningJob{job}, int(k.Queued[0].Count))
				k.Queued = nil
			}
		}
	}
}

func (b *backlog) Instruct(_ context.Context, o ec2.Instructions) error {
	b.w.orders[b.node] = o
	return nil
}

// turn lets the guests live for a tick of ten seconds.
func (w *world) turn() {
	w.serving.Lock()
	defer w.serving.Unlock()
	w.now = w.now.Add(10 * time.Second)
	for _, i := range w.cloud.Alive() {
		g := w.guests[i.ID]
		if g == nil {
			g = &guest{silent: w.rng.Float64() < w.mute}
			w.guests[i.ID] = g
		}
		if w.rng.Float64() < w.die {
			w.cloud.Shutdown(i.ID)
			continue
		}
		g.silent = g.silent || w.rng.Float64() < w.hang
		if g.silent || w.now.Sub(i.LaunchedAt) < w.boot {
			continue
		}
		g.seenAt = w.now
		if g.leased.IsZero() && w.wanted > 0 {
			g.leased = w.now
		}
		if g.hasNotice {
			continue
		}
		for _, o := range w.orders {
			if ttl, idle := o.Idle[i.ID]; (slices.Contains(o.Drain, i.ID) || idle && ttl > 0 && w.wanted == 0) && w.rng.Float64() >= w.deaf {
				w.cloud.Shutdown(i.ID)
				break
			}
		}
	}
}

func (w *world) scheduler(node string, cfg ec2.Config, p ec2.Deps) *ec2.Scheduler {
	if p.Cloud == nil {
		p.Cloud = w.cloud.Cloud("1")
	}
	if p.Backlog == nil {
		p.Backlog = &backlog{w: w, node: node}
	}
	p.Rand = w.rng
	return ec2.New(cfg, p)
}

// oneNode returns a world with the scheduler of a node that is alone.
func oneNode(t *testing.T) (*world, *ec2.Scheduler) {
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
	return w, w.scheduler("a", ec2test.Config(), ec2.Deps{})
}

// member returns the dependencies of a node of a pair of which these nodes are alive.
func member(self string, alive *[]string) ec2.Deps {
	return ec2.Deps{Members: func() ec2.Members { return ec2.Members{Self: self, Alive: *alive, Pair: true} }}
}

func (w *world) step(s ...*ec2.Scheduler) {
	w.t.Helper()
	w.turn()
	for _, s := range s {
		_ = s.Step(w.t.Context(), w.now.Add(w.skew)) // what failed is in the decisions
	}
}

func (w *world) steps(n int, s ...*ec2.Scheduler) {
	w.t.Helper()
	for range n {
		w.step(s...)
	}
}

// bill returns what the cloud charges, if each instance had run longer by extra. Spot costs half.
func (w *world) bill(cfg ec2.Config, extra time.Duration) (dollars float64) {
	for _, i := range w.cloud.All() {
		end, price := i.EndedAt, cfg.Prices[i.Type]
		if i.Alive() {
			end = w.now
		}
		if i.Spot {
			price /= 2
		}
		dollars += price * (max(end.Sub(i.LaunchedAt), time.Minute) + extra).Hours()
	}
	return dollars
}

// live is how many instances live.
func (w *world) live(want int, when string) {
	w.t.Helper()
	if got := len(w.cloud.Alive()); got != want {
		w.t.Errorf("%s %d instances live, want %d", when, got, want)
	}
}

// said requires text in the reason or the outcome of a decision.
func said(t *testing.T, s *ec2.Scheduler, text string) {
	t.Helper()
	var all []string
	for _, e := range s.Decisions(1000) {
		line := e.Why
		for _, a := range e.Actions {
			line += " | " + a.Why
		}
		line += " => " + strings.Join(e.Outcome, " | ")
		if strings.Contains(line, text) {
			return
		}
		all = append(all, line)
	}
	t.Errorf("no decision says %q:\n%s", text, strings.Join(all, "\n"))
}

func seeds(t *testing.T, most int) int {
	if n, err := strconv.Atoi(os.Getenv("WORKMANAGER_FLEET_SEEDS")); err == nil {
		return n
	}
	if testing.Short() {
		return most / 10
	}
	return most
}

// chaos are the faults of the runs with two leaders.
func chaos(rng *rand.Rand, capacity float64) func(ec2test.Call) *ec2test.Fault {
	return func(c ec2test.Call) *ec2test.Fault {
		switch x := rng.Float64(); {
		case x < 0.05:
			return &ec2test.Fault{Code: "RequestLimitExceeded", Status: 503}
		case c.Action == "RunInstances" && x < 0.05+capacity:
			return &ec2test.Fault{Code: "InsufficientInstanceCapacity", Status: 500, Bind: true}
		case c.Action == "RunInstances" && x < 0.20+capacity, c.Action == "TerminateInstances" && x < 0.15:
			return &ec2test.Fault{LoseReply: true}
		}
		return nil
	}
}

// twoLeaders runs two schedulers that both lead, with a need that changes, until the
// work is done, and requires that all instances end. It returns the most that were alive.
// A slot may never have two live instances.
func twoLeaders(t *testing.T, seed uint64, o ec2test.Options, cloud func(*world) ec2.Cloud) (peak, launches int) {
	t.Helper()
	cfg := ec2test.Config()
	o.Boot, o.Fault = 30*time.Second, chaos(rand.New(rand.NewPCG(seed, 1)), 0.1)
	o.OnLaunch = func(_ ec2test.Instance, alive []ec2test.Instance) {
		launches++
		peak = max(peak, len(alive))
		slots := map[string]string{}
		for _, i := range alive {
			slot := i.Tags["workmanager:slot"]
			if slots[slot] != "" {
				t.Errorf("seed %d: slot %s is live twice: %s and %s", seed, slot, slots[slot], i.ID)
			}
			slots[slot] = i.ID
		}
		if len(alive) > cfg.Max {
			t.Errorf("seed %d: %d instances live, at most %d may", seed, len(alive), cfg.Max)
		}
	}
	w := newWorld(t, seed, o)
	w.die, w.mute, w.hang, w.deaf = 0.03, 0.05, 0.002, 0.05
	c := cloud(w)
	a, b := w.scheduler("a", cfg, ec2.Deps{Cloud: c}), w.scheduler("b", cfg, ec2.Deps{Cloud: c})
	for tick := range 120 {
		if tick%20 == 0 {
			w.wanted = 1 + w.rng.IntN(6)
		}
		w.step(a, b)
	}
	w.wanted, w.die = 0, 0
	for tick := 0; len(w.cloud.Alive()) > 0 && tick < 200; tick++ {
		w.step(a, b)
	}
	if left := w.cloud.Alive(); len(left) > 0 {
		t.Errorf("seed %d: %d instances live on half an hour after the work was done: %+v", seed, len(left), left)
	}
	return peak, launches
}

// TestScheduler_two_leaders has two nodes that know nothing of each other lead all the
// time, with a cloud that lags, loses responses and runs out of capacity, and workers
// that die, hang and never start.
//
// Guarantee: ec2.
func TestScheduler_two_leaders(t *testing.T) {
	jobstest.SkipIfRace(t)
	peaks, launches := []int{}, 0
	for seed := range seeds(t, tier.Repeats(30, 300)) {
		lag := 45 * time.Second
		if seed%3 == 0 {
			lag = 5 * time.Minute // longer than an instance counts as alive without being listed
		}
		peak, n := twoLeaders(t, uint64(seed), ec2test.Options{Lag: lag, DeadInstance: seed%2 == 0}, func(w *world) ec2.Cloud { return w.cloud.Cloud("1") })
		peaks, launches = append(peaks, peak), launches+n
	}
	slices.Sort(peaks)
	t.Logf("%d runs, %d launches: at most %d live in the median run, %d in the worst; none left", len(peaks), launches, peaks[len(peaks)/2], peaks[len(peaks)-1])
}

// TestScheduler_two_leaders_over_HTTP does the same through the SDK and HTTP.
func TestScheduler_two_leaders_over_HTTP(t *testing.T) {
	tier.Slow(t)
	if testing.Short() {
		t.Skip("tier: thousands of calls over HTTP")
	}
	twoLeaders(t, 1, ec2test.Options{Lag: 45 * time.Second, PageSize: 20}, func(w *world) ec2.Cloud {
		server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			w.serving.RLock()
			defer w.serving.RUnlock()
			w.cloud.ServeHTTP(rw, r)
		}))
		t.Cleanup(server.Close)
		for k, v := range ec2test.Environment(server.URL) {
			t.Setenv(k, v)
		}
		c, err := awscloud.New(t.Context(), awscloud.Config{Cluster: "test", Image: "ami-1", RootDevice: "/dev/xvda"})
		if err != nil {
			t.Fatal(err)
		}
		return c
	})
}

// TestScheduler_control shows that the test above can fail: nodes that launch
// the difference with a token by chance launch far too many.
func TestScheduler_control(t *testing.T) {
	surplus, runs := 0, seeds(t, 20)
	for seed := range runs {
		w := newWorld(t, uint64(seed), ec2test.Options{Boot: 30 * time.Second, Lag: 45 * time.Second})
		for range 20 {
			w.turn()
			for node := range 2 {
				c := w.cloud.Cloud("1")
				seen, _ := c.Instances(t.Context())
				for k := len(seen); k < 4; k++ {
					_, _ = c.Launch(t.Context(), ec2.Request{Token: fmt.Sprintf("%d-%d-%d", node, w.rng.Int64(), k)})
				}
			}
		}
		surplus += len(w.cloud.Alive()) - 4
	}
	mean := float64(surplus) / float64(runs)
	t.Logf("%.1f instances too many where 4 were wanted", mean)
	if mean < 5 {
		t.Errorf("%.1f instances too many: the fake hides what the scheduler is tested for", mean)
	}
}

// TestScheduler_life is one backlog without faults: workers come, and go when it is done.
func TestScheduler_life(t *testing.T) {
	w, s := oneNode(t)
	w.steps(3, s)
	w.live(0, "without work")
	w.wanted = 3
	w.step(s)
	w.live(3, "with work for three")
	w.steps(12, s)
	w.live(3, "two minutes later")
	f := s.Fleet(w.now)
	if f.Have != 3 || f.Want != 3 || len(f.Machines) != 3 || f.Machines[1].Slot != 1 || f.Machines[1].Phase != "working" || f.Machines[1].Price != 0.1026 || f.Spent <= 0 {
		t.Errorf("Fleet() = %+v", f)
	}
	if f.Boot >= 50*time.Second || f.Boot < 40*time.Second {
		t.Errorf("after boots of 30 s the boot time is taken for %v, 65 s at first", f.Boot)
	}
	w.wanted = 1
	w.steps(8, s)
	w.live(1, "with work for one")
	w.wanted = 0
	w.steps(12, s)
	w.live(0, "with the work done")
	said(t, s, "launch 3: ")
	said(t, s, "drain 2: ")
	said(t, s, "no change: nothing is queued or running")
	if n := w.cloud.Calls("RunInstances"); n != 3 {
		t.Errorf("RunInstances was called %d times, want 3", n)
	}
	w.wanted = 1
	w.step(s)
	w.live(1, "with work again")
	if gen := w.cloud.Alive()[0].Tags["workmanager:gen"]; gen != "1" {
		t.Errorf("slot 0 is filled again with generation %s, want 1", gen)
	}
}

// TestScheduler_outcomes has one row for each thing that a launch may come to.
//
// Guarantee: ec2.
func TestScheduler_outcomes(t *testing.T) {
	first := func(f ec2test.Fault, n int) func(ec2test.Call) *ec2test.Fault {
		return func(c ec2test.Call) *ec2test.Fault {
			if c.Action == "RunInstances" && n > 0 {
				n--
				return &f
			}
			return nil
		}
	}
	offer := func(f ec2test.Fault, subnet string) func(ec2test.Call) *ec2test.Fault {
		return func(c ec2test.Call) *ec2test.Fault {
			if c.Action == "RunInstances" && c.Subnet == subnet {
				return &f
			}
			return nil
		}
	}
	for name, c := range map[string]struct {
		fault  func(ec2test.Call) *ec2test.Fault
		steps  int
		live   int // of two that are wanted, after the steps
		calls  int // of RunInstances
		expect string
	}{
		"well":             {func(ec2test.Call) *ec2test.Fault { return nil }, 3, 2, 2, "launch 2: "},
		"lost reply":       {first(ec2test.Fault{LoseReply: true}, 2), 3, 2, 2, "no answer"},
		"lost call":        {first(ec2test.Fault{Code: "InsufficientInstanceCapacity", Bind: true}, 1), 3, 2, 3, "in cooldown for 3m0s"},
		"capacity":         {offer(ec2test.Fault{Code: "InsufficientInstanceCapacity", Status: 500, Bind: true}, "subnet-a"), 1, 2, 3, "in cooldown for 3m0s"},
		"no capacity":      {first(ec2test.Fault{Code: "InsufficientInstanceCapacity", Status: 500, Bind: true}, 1000), 2, 0, 4, "c7i.large in zone-a is in cooldown until"},
		"quota":            {first(ec2test.Fault{Code: "VcpuLimitExceeded"}, 1), 10, 1, 2, "EC2 allows no more than 1 for now"},
		"throttled":        {first(ec2test.Fault{Code: "RequestLimitExceeded", Status: 503}, 1), 6, 2, 3, "RequestLimitExceeded: ; retried in"},
		"not allowed":      {first(ec2test.Fault{Code: "UnauthorizedOperation", Status: 403, Text: "no rights"}, 4), 80, 0, 4, "launches pause until 12:15:10: UnauthorizedOperation: no rights"},
		"allowed now":      {first(ec2test.Fault{Code: "UnauthorizedOperation", Status: 403, Text: "no rights"}, 4), 93, 2, 6, "launch 2: "},
		"zone not allowed": {offer(*ec2test.Unauthorized(), "subnet-a"), 1, 2, 3, "other offers are tried"},
		"ends at once":     {first(ec2test.Fault{Fails: true, Text: "Server.InternalError: out of luck"}, 2), 4, 2, 4, "launch 2: "},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, ec2test.Options{Fault: c.fault, Boot: 20 * time.Second})
			s := w.scheduler("a", ec2test.Config(), ec2.Deps{})
			w.wanted = 2
			w.steps(c.steps, s)
			w.live(c.live, "after all")
			if got := w.cloud.Calls("RunInstances"); got != c.calls {
				t.Errorf("RunInstances was called %d times, want %d", got, c.calls)
			}
			said(t, s, c.expect)
		})
	}
}

// TestScheduler_clock has the node's clock an hour off, either way.
//
// Guarantee: clocks.
func TestScheduler_clock(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Lag: 20 * time.Second})
		w.skew, w.boot = skew, 2*time.Minute
		one, other := w.scheduler("a", ec2test.Config(), ec2.Deps{}), w.scheduler("b", ec2test.Config(), ec2.Deps{})
		w.wanted = 3
		w.steps(24, one, other)
		w.live(3, "with work for three")
		w.wanted = 0
		w.steps(15, one, other)
		w.live(0, "with the work done")
		if n := len(w.cloud.All()); n != 3 {
			t.Errorf("with the clock off by %v there were %d instances, want 3", skew, n)
		}
		if b := one.Fleet(w.now).Boot; b < 65*time.Second || b > 120*time.Second {
			t.Errorf("with the clock off by %v a boot is taken for %v", skew, b)
		}
	}
}

// hidden is a cloud that never shows what it has.
type hidden struct{ ec2.Cloud }

func (hidden) Instances(context.Context) ([]ec2.Instance, error) { return nil, nil }

// TestScheduler_never_shown requires that nothing is concluded from an instance that is
// not listed: the same launch is requested again, and returns it.
//
// Guarantee: ec2.
func TestScheduler_never_shown(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
	s := w.scheduler("a", ec2test.Config(), ec2.Deps{Cloud: hidden{w.cloud.Cloud("1")}})
	w.wanted, w.mute = 1, 1
	w.steps(6, s)
	if n := w.cloud.Calls("RunInstances"); n != 1 {
		t.Errorf("%d launches in the first minute, want 1", n)
	}
	w.steps(14, s)
	said(t, s, "is already running")
	w.live(1, "after three minutes")
	if n := w.cloud.Calls("RunInstances"); n != 4 {
		t.Errorf("%d launches in three minutes, want 4 of one token", n)
	}
}

// Guarantee: ec2.
func TestScheduler_never_registers(t *testing.T) {
	w, s := oneNode(t)
	w.wanted, w.mute = 3, 1
	w.steps(6*11+2, s)
	w.live(0, "after eleven minutes without a word")
	said(t, s, "it has not registered in 11m0s")
	said(t, s, "3 launches in a row never registered")
	launched := w.cloud.Calls("RunInstances")
	w.steps(6*13, s) // of the fifteen minutes two have passed
	if got := w.cloud.Calls("RunInstances"); got != launched {
		t.Errorf("%d launches in the pause", got-launched)
	}
	w.steps(6*2, s)
	w.live(1, "after the pause")
	w.mute = 0
	for id := range w.guests {
		w.guests[id].silent = false
	}
	w.steps(2, s)
	w.live(3, "once one has registered")
}

func TestScheduler_silent_worker(t *testing.T) {
	w, s := oneNode(t)
	w.wanted = 1
	w.steps(12, s)
	old := w.cloud.Alive()[0].ID
	w.guests[old].silent = true
	w.steps(6*3+3, s)
	w.live(2, "three minutes after its last word")
	w.steps(8, s)
	w.live(1, "after the second look")
	if now := w.cloud.Alive()[0].ID; now == old {
		t.Errorf("%s lives, which says nothing", old)
	}
}

// TestScheduler_no_look decides nothing without a complete list.
func TestScheduler_no_look(t *testing.T) {
	var broken bool
	w := newWorld(t, 1, ec2test.Options{PageSize: 1, Boot: 20 * time.Second, Fault: func(c ec2test.Call) *ec2test.Fault {
		if broken && c.Page == 1 {
			return &ec2test.Fault{Code: "RequestLimitExceeded", Status: 503, Text: "page two"}
		}
		return nil
	}})
	b := &backlog{w: w, node: "a"}
	s := w.scheduler("a", ec2test.Config(), ec2.Deps{Backlog: b})
	w.wanted = 3
	w.steps(12, s)
	w.live(3, "at first")
	broken, w.wanted = true, 9
	w.steps(60, s)
	w.live(3, "ten minutes without a whole answer")
	said(t, s, "no decision: list the instances: RequestLimitExceeded: page two")
	broken, b.err = false, errors.New("disk broke")
	w.steps(6, s)
	w.live(3, "without a backlog")
	said(t, s, "no decision: read the backlog: disk broke")
	b.err = nil
	w.step(s)
	w.live(9, "with both")
}

func TestScheduler_terminate_is_repeated(t *testing.T) {
	var until time.Time
	var w *world
	w = newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action == "TerminateInstances" && w.now.Before(until) {
			return &ec2test.Fault{Code: "RequestLimitExceeded", Status: 503}
		}
		return nil
	}})
	s := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	w.wanted = 1
	w.steps(12, s)
	if err := s.Order(w.cloud.Alive()[0].ID, ec2.Terminate); err != nil {
		t.Fatal(err)
	}
	until = w.now.Add(10 * time.Minute)
	w.wanted, w.deaf = 0, 1
	w.steps(59, s)
	w.live(1, "while calls are throttled")
	w.steps(2, s)
	w.live(0, "when they are not")

	// One that is not needed before it has booted, and is needed again before its
	// termination succeeds, ends all the same.
	w.wanted, w.boot = 1, time.Hour
	w.step(s)
	old := w.cloud.Alive()[0].ID
	w.wanted, until = 0, w.now.Add(3*time.Minute)
	w.steps(9, s)
	said(t, s, "will be retried")
	w.wanted = 1
	w.steps(15, s)
	if w.alive(old) {
		t.Errorf("%s lives, whose termination was ordered", old)
	}
	w.live(1, "in its place")
}

// TestScheduler_dies_young has instances end before anybody hears of them.
func TestScheduler_dies_young(t *testing.T) {
	w, s := oneNode(t)
	w.wanted, w.die = 1, 1
	w.steps(60, s)
	said(t, s, "3 launches in a row never registered, the last for Client.InstanceInitiatedShutdown: Instance initiated shutdown")
	if n := w.cloud.Calls("RunInstances"); n != 3 {
		t.Errorf("%d launches in ten minutes, want 3 and a pause", n)
	}
	w.steps(60, s)
	if n := w.cloud.Calls("RunInstances"); n != 4 {
		t.Errorf("%d launches in twenty minutes, want 4: one is tried after a pause", n)
	}
	w.die = 0
	anew := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	w.step(anew)
	w.live(1, "after a restart, which holds nothing against what had ended before")
}

// TestScheduler_lost_ledger restarts a node without its saved state, when the
// generations are far ahead and none of their instances is listed any more.
func TestScheduler_lost_ledger(t *testing.T) {
	for _, dead := range []bool{false, true} {
		w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, DeadInstance: dead})
		old := w.scheduler("a", ec2test.Config(), ec2.Deps{})
		w.wanted = 1
		for range 4 {
			w.steps(6, old)
			w.cloud.Shutdown(w.cloud.Alive()[0].ID)
		}
		w.now = w.now.Add(2 * time.Hour)
		w.wanted = 1
		anew := w.scheduler("a", ec2test.Config(), ec2.Deps{})
		w.steps(4, anew)
		w.live(0, "on the way")
		w.step(anew)
		w.live(1, "once it has found the generation")
		if gen := w.cloud.Alive()[0].Tags["workmanager:gen"]; gen != "4" {
			t.Errorf("generation %s, want 4", gen)
		}
		other := w.scheduler("b", ec2test.Config(), ec2.Deps{})
		if err := other.Receive(w.now, anew.Share(w.now)); err != nil {
			t.Fatal(err)
		}
		w.cloud.Shutdown(w.cloud.Alive()[0].ID)
		w.now = w.now.Add(2 * time.Hour)
		w.steps(2, other)
		w.live(1, "where the other node had told of it")
	}
}

func TestScheduler_other_version(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Lag: 0})
	bound, err := w.cloud.Cloud("2").Launch(t.Context(), ec2.Request{Slot: ec2.Slot{Slot: 0, Offer: ec2test.Config().Offer(0)}, Token: ec2test.Config().Token(0, 0)})
	if err != nil {
		t.Fatal(err)
	}
	w.cloud.Shutdown(bound.ID)
	w.now = w.now.Add(2 * time.Hour) // shown no more, but its token counts
	s := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	w.wanted = 1
	w.steps(6, s)
	w.live(1, "beside the slot that is taken")
	said(t, s, "IdempotentParameterMismatch")
	said(t, s, "the slot is blocked for 5m0s")
	if slot := w.cloud.Alive()[0].Tags["workmanager:slot"]; slot != "1" {
		t.Errorf("slot %s is filled, want 1", slot)
	}
}

// An incomplete list does not prove that no instance holds a slot's token.
func TestScheduler_mismatchBlocksSlotUntilListIsComplete(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
	cfg := ec2test.Config()
	holder, err := w.cloud.Cloud("2").Launch(t.Context(), cfg.Request(0, 0))
	if err != nil {
		t.Fatal(err)
	}
	w.guests[holder.ID] = &guest{silent: true}
	w.cloud.Disrupt("zone-b")
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 1
	w.steps(6*8, s)
	said(t, s, "IdempotentParameterMismatch")

	w.wanted = 2
	w.steps(6*2, s)
	for _, i := range w.cloud.Alive() {
		if i.Tags["workmanager:slot"] == "0" && i.ID != holder.ID {
			t.Errorf("%s was launched into the slot of %s", i.ID, holder.ID)
		}
	}
}

func TestScheduler_spot(t *testing.T) {
	cfg := ec2test.Config()
	cfg.Spot = true
	var refuse string
	refused := 0
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second, Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Spot && refuse != "" {
			refused++
			return &ec2test.Fault{Code: refuse, Bind: true}
		}
		return nil
	}})
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 2
	w.steps(6, s)
	w.live(2, "on Spot")
	for _, i := range w.cloud.Alive() {
		if !i.Spot {
			t.Errorf("%s is on demand", i.ID)
		}
	}
	w.cloud.Reclaim(w.cloud.Alive()[0].ID)
	w.steps(2, s)
	w.live(2, "after one was taken back")
	said(t, s, "a Spot instance was interrupted")
	refuse = "InsufficientInstanceCapacity"
	for _, i := range w.cloud.Alive() {
		w.cloud.Reclaim(i.ID)
	}
	w.steps(2, s)
	w.live(2, "with Spot run out")
	for _, i := range w.cloud.Alive() {
		if i.Spot {
			t.Errorf("%s is on Spot, which has run out", i.ID)
		}
	}
	refuse, refused = "AuthFailure.ServiceLinkedRoleCreationNotPermitted", 0
	w.now = w.now.Add(time.Hour)
	w.wanted = 4
	w.steps(3, s)
	w.live(4, "without the right to Spot")
	said(t, s, "only on-demand instances are launched for a day")
	if refused != 1 {
		t.Errorf("Spot was asked for %d times without the right to it, want once", refused)
	}
}

// TestScheduler_follower has the node of the higher name hold still, take over
// fifteen seconds after the other has gone, and drain nothing while it is away.
func TestScheduler_follower(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
	alive := []string{"a", "b"}
	a, b := w.scheduler("a", ec2test.Config(), member("a", &alive)), w.scheduler("b", ec2test.Config(), member("b", &alive))
	w.wanted = 2
	w.step(a, b)
	w.live(0, "before the first has led for a while")
	w.steps(11, a, b)
	w.live(2, "with two nodes")
	for _, e := range b.Decisions(100) {
		if e.Leader || len(e.Actions) > 0 {
			t.Errorf("the follower acts: %+v", e)
		}
	}
	said(t, b, "node a starts to scale the fleet")
	alive = []string{"b"}
	w.wanted = 3
	w.step(b)
	w.live(2, "at the moment the first has gone")
	w.steps(3, b)
	w.live(3, "half a minute later")
	w.wanted, w.deaf = 1, 0
	w.steps(20, b)
	w.live(3, "with too many, and the other node away")
	said(t, b, "none is drained while the other node is away")
	alive = []string{"a", "b"}
	w.steps(20, a, b)
	w.live(1, "with both back")
}

func TestScheduler_orders_travel(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
	alive := []string{"a", "b"}
	parts := member("b", &alive)
	parts.Backlog = &backlog{w: w, node: "b", alone: true}
	a, b := w.scheduler("a", ec2test.Config(), member("a", &alive)), w.scheduler("b", ec2test.Config(), parts)
	w.wanted, w.deaf = 2, 1
	for range 20 {
		w.step(a)
		if err := b.Receive(w.now, a.Share(w.now)); err != nil {
			t.Fatal(err)
		}
		_ = b.Step(t.Context(), w.now) // it is in the decisions
	}
	if f := b.Fleet(w.now); len(f.Machines) != 2 || f.Machines[0].Phase != "working" || f.Machines[0].Lanes != 16 {
		t.Errorf("of workers that call at the other node is known: %+v", f.Machines)
	}
	id := w.cloud.Alive()[0].ID
	if err := a.Order(id, ec2.Drain); err != nil {
		t.Fatal(err)
	}
	w.step(a)
	if err := b.Receive(w.now, a.Share(w.now)); err != nil {
		t.Fatal(err)
	}
	w.step(b)
	if got := w.orders["b"].Drain; !slices.Equal(got, []string{id}) {
		t.Errorf("the follower tells %v to drain, want %s", got, id)
	}
	alive = []string{"b"}
	w.steps(3, b) // b leads now
	if got := w.orders["b"].Drain; !slices.Equal(got, []string{id}) {
		t.Errorf("the node that leads now tells %v to drain, want %s", got, id)
	}
	if err := a.Order("i-unknown", ec2.Drain); jobs.CodeOf(err) != jobs.CodeNotFound {
		t.Errorf("Order() of an unknown instance = %v", err)
	}
	for _, bad := range []string{"", "{", `{"m":[18446744073709551615]}`, `{"w":["x"]}`} {
		var packed bytes.Buffer
		z, err := flate.NewWriter(&packed, 1)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = z.Write([]byte(bad)) // into memory
		_ = z.Close()
		for _, said := range [][]byte{[]byte(bad), packed.Bytes()} {
			if err := b.Receive(w.now, said); err == nil {
				t.Errorf("Receive(%q) = nil", bad)
			}
		}
	}
}

// TestShare_fits has the largest fleet fit the heartbeat of the pair.
func TestShare_fits(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
	cfg := ec2test.Config()
	cfg.Max, cfg.Spot = ec2.MaxWorkers, true
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted, w.deaf = ec2.MaxWorkers, 1
	w.steps(12, s)
	w.live(ec2.MaxWorkers, "at most")
	w.wanted = 0
	w.steps(3, s)
	b := s.Share(w.now)
	if len(b) > 8<<10 || len(b) < 2<<10 {
		t.Errorf("Share() has %d bytes, at most 8192 fit", len(b))
	}
}

func TestScheduler_pause_and_adopt(t *testing.T) {
	w, s := oneNode(t)
	s.Pause(true)
	w.wanted = 2
	w.steps(3, s)
	w.live(0, "in a pause")
	said(t, s, "an operator asked for it")
	s.Pause(false)
	w.steps(9, s)
	w.live(2, "after it")
	anew := w.scheduler("a", ec2test.Config(), ec2.Deps{})
	w.steps(6, anew)
	w.live(2, "after a restart")
	if f := anew.Fleet(w.now); f.Have != 2 {
		t.Errorf("%d of 2 instances are adopted", f.Have)
	}
}

func TestScheduler_budget(t *testing.T) {
	cfg := ec2test.Config()
	cfg.BudgetPerDay = 0.05
	w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted = 9
	w.steps(6*60, s)
	w.live(0, "with the budget spent")
	said(t, s, "of the day's $0.05 are spent")
	var dollars float64
	for _, i := range w.cloud.All() {
		dollars += cfg.Prices[i.Type] * max(i.EndedAt.Sub(i.LaunchedAt), time.Minute).Hours()
	}
	if dollars > 0.06 || dollars < 0.04 {
		t.Errorf("$%.3f were spent of a budget of $0.05", dollars)
	}
	w.now = w.now.Add(12 * time.Hour)
	w.steps(2, s)
	if n := len(w.cloud.Alive()); n == 0 {
		t.Error("nothing is launched on the next day")
	}
}

func TestScheduler_run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, ec2test.Options{})
		s := w.scheduler("a", ec2test.Config(), ec2.Deps{})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.Run(ctx) }()
		looks := func(want int, when string) {
			t.Helper()
			synctest.Wait()
			if got := w.cloud.Calls("DescribeInstances"); got != want {
				t.Errorf("%s: %d looks, want %d", when, got, want)
			}
		}
		looks(1, "at the start")
		time.Sleep(9 * time.Second)
		looks(1, "after 9 s")
		time.Sleep(time.Second)
		looks(2, "after 10 s")
		for range 1000 {
			s.Wake()
		}
		time.Sleep(time.Second)
		looks(3, "a second after jobs")
		time.Sleep(9 * time.Second)
		looks(3, "9 s later")
		time.Sleep(time.Second)
		looks(4, "10 s later")
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run() = %v", err)
		}
	})
}

// BenchmarkStep is one decision with ten thousand jobs and as many instances as
// there can be.
func BenchmarkStep(b *testing.B) {
	w := newWorld(nil, 1, ec2test.Options{}) // no step of it fails
	cfg := ec2test.Config()
	cfg.Max = ec2.MaxWorkers
	s := w.scheduler("a", cfg, ec2.Deps{})
	w.wanted, w.deaf = ec2.MaxWorkers, 1
	for range 12 {
		w.turn()
		if err := s.Step(b.Context(), w.now); err != nil {
			b.Fatal(err)
		}
	}
	w.wanted = 10_000 / 16
	for b.Loop() {
		if err := s.Step(b.Context(), w.now); err != nil {
			b.Fatal(err)
		}
	}
}
