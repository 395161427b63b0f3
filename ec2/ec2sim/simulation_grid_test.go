package ec2sim

import (
	"fmt"
	"math"
	"math/rand"
	"os"
	"slices"
	"strings"
	"testing"

	"workmanager/ec2"
	"workmanager/jobs/jobstest/tier"
)

// cell is one workload of the grid.
type cell struct {
	kind     string // hash, program or handler
	cores    int
	arrivals string
	lengths  string  // equal, or heavy for a log-normal distribution
	seconds  float64 // mean duration of a job
}

func (c cell) String() string {
	return fmt.Sprintf("%s/%d/%s/%s/%g", c.kind, c.cores, c.arrivals, c.lengths, c.seconds)
}

// grid returns all 360 cells.
func grid() (all []cell) {
	for _, kind := range []string{"hash", "program", "handler"} {
		for _, cores := range []int{2, 16} {
			for _, arrivals := range []string{"sparse", "steady", "hourly", "daily", "burst", "spike"} {
				for _, seconds := range []float64{1, 30, 300, 3600, 14400} {
					all = append(all, cell{kind, cores, arrivals, "equal", seconds}, cell{kind, cores, arrivals, "heavy", seconds})
				}
			}
		}
	}
	return all
}

// draw returns a cell's jobs. Rates are lowered where a cell would exceed about 60,000 jobs.
func (c cell) draw(seed int64) Workload {
	load := Workload{Name: c.String(), Handlers: c.kind == "handler", lanes: 8 * c.cores}
	if c.kind != "hash" {
		load.Cores = c.cores
	}
	slots := float64(load.slots())
	r := rand.New(rand.NewSource(seed*1e6 + int64(c.seconds+slots)))
	add := func(at, count float64) {
		for range int(count) {
			cost := c.seconds
			if c.lengths == "heavy" {
				cost = min(cost*math.Exp(1.5*r.NormFloat64()-1.125), 20*3600)
			}
			load.At, load.Cost = append(load.At, at), append(load.Cost, cost)
		}
	}
	stream := func(span, rate float64, share func(t float64) float64) {
		for t := 1.0; t < span; t += r.ExpFloat64() / rate {
			if r.Float64() < share(t) {
				add(t, 1)
			}
		}
	}
	flat := func(float64) float64 { return 1 }
	span := max(4*3600, 6*c.seconds)
	full := slots / c.seconds // the rate that fills one instance
	switch c.arrivals {
	case "sparse":
		stream(span, min(1.0/120, full), flat)
	case "steady", "spike":
		stream(min(span, max(3600, 60000/(3*full))), min(3*full, 60000.0/3600), flat)
	case "daily":
		stream(86400, min(5*full, 120000.0/86400), func(t float64) float64 { return .51 - .49*math.Cos(2*math.Pi*t/86400) })
	case "hourly":
		for t := 1.0; t < span; t += 3600 {
			add(t, min(math.Ceil(3600*full), 15000))
		}
	case "burst":
		add(1, min(max(4*slots, 3600*full), 60000))
	}
	if c.arrivals == "spike" { // a burst of 30 s jobs after a quarter of the stream
		i, n := len(load.At)/4, 60*load.slots()
		load.At = slices.Insert(load.At, i, slices.Repeat(load.At[i:i+1], n)...)
		load.Cost = slices.Insert(load.Cost, i, slices.Repeat([]float64{30}, n)...)
	}
	return load
}

// deployed returns the settings of setup.sh: 8 workers, and so 24 launches an hour.
func deployed() ec2.Config {
	cfg := ec2.DefaultConfig()
	cfg.Max = 8
	return cfg
}

// counting returns a scaler that launches a slot for each open job, without an hourly limit. Its workers take turns, and
// end after 90 s without a job.
func counting() Rule {
	r := Scheduled(deployed())
	r.packs = false
	r.decide = func(w *simulation) {
		want := (w.queue.Len() + w.running() + w.load.slots() - 1) / w.load.slots()
		w.launch(min(want, deployed().Max) - len(w.alive))
	}
	return r
}

// score is a rule's result for one workload.
type score struct {
	Result
	cost        float64 // over the bound
	latency     float64 // the mean over its bound, with the shortest boot added to both
	unused      float64 // instances that never had a job
	busiestHour int     // most launches within an hour
	linger      float64 // seconds from the last job to the last decision with a live instance
}

func measure(load Workload, rule Rule, seed int64) (s score) {
	decide := rule.decide
	rule.decide = func(w *simulation) {
		decide(w)
		if len(w.alive) > 0 {
			s.linger = w.now - w.lastJobEnd
		}
	}
	w, bound := simulate(load, rule, seed), load.Bound()
	s.Result = w.result
	s.cost = s.Dollars / bound.Dollars
	s.latency = (s.Mean + minBoot) / (bound.Mean + minBoot)
	first := 0
	for i, m := range w.all {
		if m.leasedAt.IsZero() {
			s.unused++
		}
		for m.launched-w.all[first].launched >= 3600 {
			first++
		}
		s.busiestHour = max(s.busiestHour, i-first+1)
	}
	return s
}

// gridSeed is a seed that the policy was not tuned on.
const gridSeed = 7

// releasedLatencies returns each cell's score.latency under release 0.9.0.
func releasedLatencies(t *testing.T) map[string]float64 {
	text, err := os.ReadFile("testdata/grid-0.9.0.txt")
	if err != nil {
		t.Fatal(err)
	}
	latencies := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		var name string
		var latency float64
		if _, err := fmt.Sscan(line, &name, &latency); err == nil {
			latencies[name] = latency
		}
	}
	return latencies
}

// checkCells holds each cell to the aims for a single workload. It returns the scores of the scheduler and of the
// counting scaler.
func checkCells(t *testing.T, cells []cell) (ours, theirs []score) {
	for _, c := range cells {
		load := c.draw(gridSeed)
		ours = append(ours, measure(load, Scheduled(deployed()), gridSeed))
		theirs = append(theirs, measure(load, counting(), gridSeed))
	}
	released := releasedLatencies(t)
	for i, c := range cells {
		s := ours[i]
		t.Logf("%s: %+v; the counting scaler's cost is %.3f, and its latency %.3f", c, s, theirs[i].cost, theirs[i].latency)
		atMost := func(what string, got, limit float64) {
			if got > limit {
				t.Errorf("%s: %s = %.3f, want at most %g", c, what, got, limit)
			}
		}
		isRegular := c.lengths == "equal" && (c.arrivals == "steady" || c.arrivals == "daily")
		if isRegular && c.seconds >= 300 {
			atMost("cost over the bound", s.cost, 1.5)
		}
		costLimit := 1.1
		if c.kind != "hash" && c.lengths == "heavy" && c.seconds > 3600 {
			costLimit = 1.13 // the cost depends on which of a few day-long programs happen to share an instance
		}
		atMost("cost over the counting scaler's", s.cost/theirs[i].cost, costLimit)
		atMost("latency over that of 0.9.0", s.latency/released[c.String()], 1.05)
		atMost("launches in an hour", float64(s.busiestHour), float64(deployed().HourLimit()-1))
		atMost("seconds with an instance after the last job", s.linger, 100)
		atMost("jobs that never ended", s.Stranded, 0)
	}
	return ours, theirs
}

func TestGrid_sample(t *testing.T) {
	tier.Slow(t)
	checkCells(t, []cell{
		{"hash", 16, "steady", "equal", 3600},  // the forecast exceeds the open jobs
		{"hash", 2, "steady", "equal", 30},     // the forecast outlives the jobs
		{"handler", 16, "daily", "equal", 300}, // shrinks only if jobs are packed
		{"program", 2, "spike", "equal", 300},  // a burst on top of steady work
		{"program", 2, "spike", "heavy", 30},   // shrinking could spend the hourly limit
	})
}

func TestGrid_whole(t *testing.T) {
	tier.Soak(t)
	summarize := func(name string, scores []score) (hours, unusedShare float64) {
		var unused, launches, logCost, logLatency float64
		for _, s := range scores {
			hours += s.Dollars / Price
			unused += s.unused
			launches += s.Launches
			logCost += math.Log(s.cost) / float64(len(scores))
			logLatency += math.Log(s.latency) / float64(len(scores))
		}
		t.Logf("%s: %.0f instance-hours, cost %.2f, latency %.2f, %.0f of %.0f instances unused",
			name, hours, math.Exp(logCost), math.Exp(logLatency), unused, launches)
		return hours, unused / launches
	}
	ours, theirs := checkCells(t, grid())
	hours, unused := summarize("scheduler", ours)
	theirHours, _ := summarize("counting scaler", theirs)
	if got := hours / theirHours; got > 0.77 {
		t.Errorf("instance-hours over the counting scaler's = %.3f, want at most 0.77", got)
	}
	if unused >= 0.1 {
		t.Errorf("share of instances without a job = %.3f, want under 0.1", unused)
	}
}

func TestRun_streamOfShortJobsKeepsItsWorker(t *testing.T) {
	for _, gap := range []float64{5, 20, 80} {
		for _, load := range []Workload{{Name: "hash"}, {Name: "program", Cores: 16}, {Name: "handler", Cores: 16, Handlers: true}} {
			for at := 1.0; at < 1800; at += gap {
				load.At, load.Cost = append(load.At, at), append(load.Cost, 0.1)
			}
			if got := Run(load, Scheduled(deployed()), 1).Launches; got != 1 {
				t.Errorf("a %s job every %g s: %g launches, want 1", load.Name, gap, got)
			}
		}
	}
}
