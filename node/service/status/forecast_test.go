package status

import (
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/node/service/hashjobs"
	"workmanager/web/api"
)

func TestForecast(t *testing.T) {
	now := time.Date(2026, 11, 25, 14, 22, 0, 0, time.UTC)
	oldest := now.Add(-4 * time.Minute)
	work := func(change func(*api.Status)) *api.Status {
		s := &api.Status{
			Now: now, Queued: 12470, Leased: 10, Workers: 5, Completed: 7, RemainingIterations: 12480e6, OldestQueuedAt: &oldest,
			Fleet: api.FleetStatus{Kind: "none"}, Peer: api.PeerStatus{Session: api.SessionNone},
		}
		if change != nil {
			change(s)
		}
		return s
	}
	fleet := func(f api.FleetStatus) func(*api.Status) {
		return func(s *api.Status) { f.Kind = "ec2"; s.Fleet = f }
	}
	launched := func(boot float64, ages ...int) api.FleetStatus {
		f := api.FleetStatus{BootSeconds: boot}
		for _, age := range ages {
			at := now.Add(-time.Duration(age) * time.Second)
			f.Instances = append(f.Instances, api.Instance{State: "booting", LaunchedAt: &at})
		}
		return f
	}
	booting := []api.Instance{{State: "booting"}, {State: "pending"}, {State: "working"}}
	refused := []api.FleetDecision{{LastAt: now.Add(-7 * time.Second), Why: "no change: no slot is usable", Outcome: []string{"launch into slot 0: InsufficientInstanceCapacity"}, Held: "slots"}}
	steady := forecastInput{local: hashjobs.Flow{Iterations: 6.3e6, Completed: 6.3, Arriving: 0.4, Incoming: 0.4e6, Over: time.Minute}}
	for name, c := range map[string]struct {
		s      *api.Status
		o      forecastInput
		state  string
		text   string
		reason string // prefix
		left   float64
	}{
		"idle": {&api.Status{Now: now, Workers: 2, Completed: 3}, forecastInput{}, "idle", "Nothing queued", "", 0},
		"new":  {&api.Status{Now: now, Workers: 2}, forecastInput{}, "idle", "Nothing queued", "Submit a file to get started.", 0},
		"idle, instances running": {&api.Status{Now: now, Completed: 1, Fleet: api.FleetStatus{Kind: "ec2", Instances: booting}}, forecastInput{}, "idle", "Nothing queued",
			"3 instances still running; the scheduler terminates idle instances.", 0},
		"idle, processes running": {&api.Status{Now: now, Fleet: api.FleetStatus{Kind: "process", Instances: booting}}, forecastInput{}, "idle", "Nothing queued",
			"3 local workers still running", 0},
		"idle, drained": {&api.Status{Now: now, Fleet: api.FleetStatus{Kind: "process", Instances: []api.Instance{{State: "draining"}}}}, forecastInput{}, "idle", "Nothing queued",
			"1 local worker told to stop.", 0},
		"no worker": {work(func(s *api.Status) { s.Workers = 0 }), forecastInput{}, "stalled", "12,470 jobs queued, and no worker is connected",
			"The oldest has waited 4 min 0 s. Start a worker with 'workmanager worker --node URL'", 0},
		"the workers' node has just died": {work(func(s *api.Status) {
			fleet(api.FleetStatus{Instances: booting[2:]})(s)
			s.Workers = 0
			s.Peer = api.PeerStatus{Node: "b", Session: "down"}
		}), forecastInput{}, "starting", "12,470 jobs queued, waiting for the workers to reconnect", "They were connected to node b", 0},
		"no worker, fleet paused": {work(func(s *api.Status) { fleet(api.FleetStatus{Paused: "an operator paused it"})(s); s.Workers = 0 }), forecastInput{}, "stalled",
			"12,470 jobs queued, and no worker is connected", "The oldest has waited 4 min 0 s. Launches are paused: an operator paused it.", 0},
		"no worker, an operator paused": {work(func(s *api.Status) {
			fleet(api.FleetStatus{Paused: ec2.OperatorPause, PauseAsked: true})(s)
			s.Workers = 0
		}), forecastInput{}, "stalled",
			"12,470 jobs queued, and no worker is connected",
			"The oldest has waited 4 min 0 s. Launches are paused: an operator asked for it. Resume launches under Machines, or with: workmanager fleet resume.", 0},
		"no worker, launches fail": {work(func(s *api.Status) { fleet(api.FleetStatus{Max: 8, Decisions: refused})(s); s.Workers = 0 }), forecastInput{}, "stalled",
			"12,470 jobs queued, and no worker is connected",
			"The oldest has waited 4 min 0 s. Last scheduler decision, 7 s ago: no change: no slot is usable. launch into slot 0: InsufficientInstanceCapacity. The fleet retries automatically; add to --types", 0},
		"no worker, budget spent": {work(func(s *api.Status) {
			fleet(api.FleetStatus{Max: 8, Decisions: []api.FleetDecision{{LastAt: now, Why: "no change: $5.00 of the day's $5.00 are spent", Held: "budget"}}})(s)
			s.Workers = 0
		}), forecastInput{}, "stalled", "12,470 jobs queued, and no worker is connected",
			"The oldest has waited 4 min 0 s. Last scheduler decision, 0 s ago: no change: $5.00 of the day's $5.00 are spent. Launches resume at 00:00 UTC; raise --budget-per-day", 0},
		"jobs just submitted": {work(func(s *api.Status) {
			at := now.Add(-2 * time.Second)
			fleet(api.FleetStatus{Max: 8, Decisions: refused})(s)
			s.Workers, s.OldestQueuedAt = 0, &at
		}), forecastInput{}, "starting", "12,470 jobs queued, waiting for the scheduler", "No worker is connected yet.", 0},
		"no node leads yet": {work(func(s *api.Status) {
			fleet(api.FleetStatus{Max: 8, Decisions: []api.FleetDecision{{LastAt: now, Want: 4}}})(s)
			s.Workers, s.OldestQueuedAt = 0, api.Instant(now.Add(-3*time.Second))
		}), forecastInput{}, "starting", "12,470 jobs queued, waiting for the scheduler", "No worker is connected yet.", 0},
		"new, no worker":         {&api.Status{Now: now}, forecastInput{}, "idle", "Nothing queued", "No worker is connected: a new job would wait. Start a worker with 'workmanager worker --node URL'", 0},
		"only programs have run": {&api.Status{Now: now, Workers: 2}, forecastInput{hasPrograms: true}, "idle", "Nothing queued", "", 0},
		"private node":           {&api.Status{Now: now, Private: true}, forecastInput{}, "idle", "Nothing queued", "", 0},
		"hash workers beside programs": {work(nil), forecastInput{hasProgramWorkers: true}, "measuring", "12,470 jobs queued, measuring",
			"No rate is known yet. 0/s completed, 0/s arriving, 5 cores.", 0},
		"new, a fleet":      {&api.Status{Now: now, Fleet: api.FleetStatus{Kind: "ec2"}}, forecastInput{}, "idle", "Nothing queued", "Submit a file to get started.", 0},
		"idle, empty fleet": {&api.Status{Now: now, Completed: 1, Fleet: api.FleetStatus{Kind: "ec2"}}, forecastInput{}, "idle", "Nothing queued", "No instance is running;", 0},
		"growing, budget spent": {work(fleet(api.FleetStatus{Max: 8, Have: 2, Decisions: []api.FleetDecision{{LastAt: now, Held: "budget"}}})), forecastInput{local: hashjobs.Flow{Iterations: 6e6, Completed: 6, Arriving: 18, Incoming: 18e6, Over: time.Minute}}, "growing",
			"12,470 jobs queued and growing by 12/s", "The fleet is limited to 2 workers by the day's budget. Launches resume at 00:00 UTC; raise --budget-per-day at both nodes to resume now. 6/s completed", 0},
		"starting": {work(func(s *api.Status) { fleet(api.FleetStatus{Instances: booting, BootSeconds: 90})(s); s.Workers = 0 }), forecastInput{}, "starting",
			"12,470 jobs queued, 2 workers starting, ready in about 90 s", "No worker is connected yet.", 0},
		"starting, half of it is over": {work(func(s *api.Status) { fleet(launched(90, 30, 50))(s); s.Workers = 0 }), forecastInput{}, "starting",
			"12,470 jobs queued, 2 workers starting, ready in about 40 s", "", 0},
		"starting, one of them is late": {work(func(s *api.Status) { fleet(launched(90, 300, 50))(s); s.Workers = 0 }), forecastInput{}, "starting",
			"12,470 jobs queued, 2 workers starting, ready in about 40 s", "", 0},
		"starting, too late": {work(func(s *api.Status) { fleet(launched(90, 100, 240))(s); s.Workers = 0 }), forecastInput{}, "starting",
			"12,470 jobs queued, 2 workers starting, not connected 4 min 0 s after launch", "", 0},
		"stalled": {work(nil), forecastInput{local: hashjobs.Flow{Idle: 4 * time.Minute, Over: time.Minute}}, "stalled", "12,470 jobs queued, and no progress for 4 min 0 s",
			"The oldest has waited 4 min 0 s. 5 cores connected.", 0},
		"only the peer makes progress": {work(nil), forecastInput{local: hashjobs.Flow{Idle: 4 * time.Minute}, peer: hashjobs.Flow{Iterations: 1e6, Over: time.Minute}}, "draining",
			"12,480 jobs left, about 3.5 h", "", 12480},
		"measuring": {work(nil), forecastInput{}, "measuring", "12,470 jobs queued, measuring", "No rate is known yet.", 0},
		"draining":  {work(nil), steady, "draining", "12,480 jobs left, about 35 min", "6.3/s completed, 0.4/s arriving, 5 cores. 12.5 G iterations left.", 12480e6 / 5.9e6},
		"draining, target met": {work(fleet(api.FleetStatus{DrainSeconds: 2400, Max: 8, Have: 5})), steady, "draining", "12,480 jobs left, about 35 min",
			"6.3/s completed, 0.4/s arriving, 5 cores. 12.5 G iterations left. No more workers are needed to finish within 40 min.", 12480e6 / 5.9e6},
		"draining, target met at the maximum": {work(fleet(api.FleetStatus{DrainSeconds: 2400, Max: 5, Have: 5})), steady, "draining", "12,480 jobs left, about 35 min",
			"6.3/s completed, 0.4/s arriving, 5 cores. 12.5 G iterations left. The fleet is at its maximum of 5.", 12480e6 / 5.9e6},
		"the pair": {work(nil), forecastInput{local: steady.local, peer: steady.local}, "draining", "12,480 jobs left, about 18 min", "12.6/s completed, 0.8/s arriving", 12480e6 / 11.8e6},
		"one long chain": {work(func(s *api.Status) { s.Queued, s.Leased, s.RemainingIterations = 0, 3, 6e8 }),
			forecastInput{local: hashjobs.Flow{Iterations: 3e6, Completed: 0.1, Over: time.Minute}, longestRemaining: 5e8, jobRate: 1e6}, "draining", "3 jobs left, about 8.3 min",
			"0.1/s completed, 0/s arriving, 5 cores. 600 M iterations left. The longest job alone takes 8.3 min: a chain is serial", 500},
		"holding": {work(nil), forecastInput{local: hashjobs.Flow{Iterations: 6e6, Completed: 6, Arriving: 6, Incoming: 6e6, Over: time.Minute}}, "holding",
			"12,470 jobs queued, not shrinking: jobs arrive as fast as they complete", "More workers are needed. 6/s completed, 6/s arriving", 0},
		"growing": {work(nil), forecastInput{local: hashjobs.Flow{Iterations: 6e6, Completed: 6, Arriving: 18, Incoming: 18e6, Over: time.Minute}}, "growing",
			"12,470 jobs queued and growing by 12/s", "More workers are needed. 6/s completed, 18/s arriving, 5 cores. The current backlog takes about 35 min.", 0},
		"growing at the maximum": {work(fleet(api.FleetStatus{Max: 8, Have: 8})), forecastInput{local: hashjobs.Flow{Iterations: 6e6, Completed: 6, Arriving: 18, Incoming: 18e6, Over: time.Minute}}, "growing",
			"12,470 jobs queued and growing by 12/s", "The fleet is at its maximum of 8: raise it or wait. ", 0},
		"growing, workers starting": {work(fleet(api.FleetStatus{Max: 8, Have: 5, Instances: booting, BootSeconds: 90})), forecastInput{local: hashjobs.Flow{Iterations: 6e6, Completed: 6, Arriving: 18, Incoming: 18e6, Over: time.Minute}},
			"growing", "12,470 jobs queued and growing by 12/s", "2 workers starting, ready in about 90 s. ", 0},
		"few jobs but larger ones arrive": {work(nil), forecastInput{local: hashjobs.Flow{Iterations: 6e6, Completed: 6, Arriving: 1, Incoming: 18e6, Over: time.Minute}}, "growing",
			"12,470 jobs queued and growing by 12.0 M iterations/s", "", 0},
		"split": {work(func(s *api.Status) { s.Peer = api.PeerStatus{Node: "b", Session: "down", UnderReplicated: 118} }), with(steady, 20*time.Minute), "split",
			"Node b has been down for 20 min 0 s. This node still accepts jobs. The latest state of up to 118 jobs may be on this node's disk only", "12,480 jobs left, about 35 min. 6.3/s completed", 12480e6 / 5.9e6},
		"split, idle": {&api.Status{Now: now, Workers: 1, Completed: 1, Peer: api.PeerStatus{Node: "b", Session: "down"}}, with(forecastInput{}, time.Minute), "split",
			"Node b has been down for 1 min 0 s. This node still accepts jobs. All jobs of this node are on both disks", "Nothing queued.", 0},
		"split for long": {&api.Status{Now: now, Workers: 1, Completed: 1, Peer: api.PeerStatus{Node: "b", Session: "down"}}, with(forecastInput{}, time.Hour), "split",
			"Node b has been down for 1 h 0 min. This node still accepts jobs. All jobs of this node are on both disks. If that node will not return, replace it or see /docs/operations#return-to-one-node", "Nothing queued.", 0},
		"not split before five seconds":   {work(func(s *api.Status) { s.Peer = api.PeerStatus{Node: "b", Session: "down"} }), with(steady, 4*time.Second), "draining", "12,480 jobs left, about 35 min", "", 12480e6 / 5.9e6},
		"not split before a peer was met": {work(func(s *api.Status) { s.Peer = api.PeerStatus{Session: "down"} }), with(steady, time.Hour), "draining", "12,480 jobs left, about 35 min", "", 12480e6 / 5.9e6},
		"almost done":                     {work(func(s *api.Status) { s.Queued, s.Leased, s.RemainingIterations = 0, 1, 100 }), steady, "draining", "1 job left, under 1 s", "", 100 / 6.3e6},
		"for ever":                        {work(func(s *api.Status) { s.RemainingIterations = 1e26 }), steady, "draining", "12,480 jobs left, about 540,000,000,000 years", "", 1e26 / 5.9e6},
	} {
		t.Run(name, func(t *testing.T) {
			f := forecast(c.s, c.o)
			if f.State != c.state || f.Text != c.text || !strings.HasPrefix(f.Reason, c.reason) {
				t.Errorf("got  %s: %q, %q\nwant %s: %q, %q…", f.State, f.Text, f.Reason, c.state, c.text, c.reason)
			}
			if f.LeftSeconds < c.left*0.99-1e-9 || f.LeftSeconds > c.left*1.01+1e-9 {
				t.Errorf("left %v s, want %v", f.LeftSeconds, c.left)
			}
			if (f.DoneAt != nil) != (c.left > 0 && c.left < 1e10) {
				t.Errorf("done at %v with %v s left", f.DoneAt, c.left)
			}
		})
	}
}

func with(o forecastInput, unreachableFor time.Duration) forecastInput {
	o.unreachableFor = unreachableFor
	return o
}

func TestFormat_estimatesCountsAndAges(t *testing.T) {
	for s, want := range map[float64]string{0.2: "1 s", 1.04: "1 s", 12.3: "12 s", 99.4: "99 s", 99.6: "1.7 min", 2100: "35 min", 5960: "99 min", 5980: "1.7 h",
		86400: "24 h", 172801: "2 days", 20 * 86400: "20 days", 729 * 86400: "730 days", 3 * 365 * 86400: "3 years"} {
		if got := formatEstimate(s); got != want {
			t.Errorf("about(%v) = %q, want %q", s, got, want)
		}
	}
	for x, want := range map[float64]string{0: "0", 7: "7", 999: "999", 9999: "9,999", 12345: "12.3 k", 999999: "1000 k", 3.214e6: "3.21 M", 12e9: "12.0 G", 5.5: "5.5"} {
		if got := formatSI(x); got != want {
			t.Errorf("short(%v) = %q, want %q", x, got, want)
		}
	}
	for d, want := range map[time.Duration]string{-1: "0 s", 61 * time.Second: "1 min 1 s", time.Hour: "1 h 0 min", 49 * time.Hour: "2 days 1 h", 25 * time.Hour: "1 day 1 h"} {
		if got := formatAge(d); got != want {
			t.Errorf("age(%v) = %q, want %q", d, got, want)
		}
	}
}

func TestHistory(t *testing.T) {
	h := newHistory()
	begin := time.Date(2026, 11, 25, 14, 0, 0, 0, time.UTC)
	if c := h.snapshot(false); len(c.At) != 0 || c.At == nil || c.StepSeconds != 5 {
		t.Errorf("a new history is %+v, want empty columns", c)
	}
	const seconds = 2 * 86400
	for i := range seconds {
		if now := begin.Add(time.Duration(i) * time.Second); h.isDue(now) {
			h.add(point{at: now.Unix(), queued: int64(i), workers: 3, completedRate: 1.23456, iterations: 6.3e6})
		}
	}
	for day, want := range map[bool]struct{ n, step int }{false: {720, 5}, true: {1440, 60}} {
		c := h.snapshot(day)
		if len(c.At) != want.n || c.StepSeconds != want.step || len(c.Queued) != want.n || len(c.RateIterations) != want.n {
			t.Fatalf("day %v: %d points %d s apart, want %d and %d", day, len(c.At), c.StepSeconds, want.n, want.step)
		}
		for i := range c.At {
			if i > 0 && c.At[i] != c.At[i-1]+int64(want.step) {
				t.Fatalf("day %v: points %d and %d are %d s apart", day, i-1, i, c.At[i]-c.At[i-1])
			}
		}
		if last := c.Queued[want.n-1]; last != int64(seconds-want.step) || c.RateCompleted[0] != 1.235 || c.Workers[5] != 3 {
			t.Errorf("day %v: the last point has %d queued, want %d; rate %v", day, last, seconds-want.step, c.RateCompleted[0])
		}
	}
	h.add(point{at: begin.Add(-time.Hour).Unix(), queued: 1}) // the clock was set back
	if c := h.snapshot(false); len(c.At) != 1 {
		t.Errorf("%d points after the clock was set back, want 1: a chart needs them in order", len(c.At))
	}
}

// TestLaneRate_averagesOverLanes checks the rate that estimates the time of one job.
func TestLaneRate_averagesOverLanes(t *testing.T) {
	for want, list := range map[float64][]api.WorkerStatus{
		0:   {{Cores: 4, Lanes: 8}},
		1e6: {{Cores: 4, Lanes: 8, Rate: 32e6}, {Cores: 4, Lanes: 8}},
		3e6: {{Cores: 1, Lanes: 1, Rate: 5e6}, {Cores: 2, Rate: 4e6}},
	} {
		if got := laneRate(list); got != want {
			t.Errorf("laneRate(%+v) = %g, want %g", list, got, want)
		}
	}
}

func TestForecastKinds_privateNodeDoesNotAskForWorkers(t *testing.T) {
	f := forecastKinds(api.Forecast{State: api.ForecastIdle}, []api.KindStatus{{Kind: "gzip", Queued: 2, Unserved: 2}}, &api.Status{Private: true})
	if want := "2 gzip jobs queued: the run has stopped or is waiting for a host"; f.Text != want {
		t.Errorf("got %q, want %q", f.Text, want)
	}
}
