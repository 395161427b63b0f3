// Package ec2sim simulates a fleet in virtual time: workloads of known cost, workers that take a while
// to boot and are billed, and the rules that size the fleet, including the real ec2.Scheduler. The results are each
// rule's cost and job latency, and the bounds that no rule can beat.
//
// Not simulated: faults, a second node, Spot, prices of anything but workers, and wrong estimates of a hash job's cost.
package ec2sim

import (
	"cmp"
	"math"
	"math/rand"
	"slices"
)

const (
	// Lanes is the number of lanes of a worker, and Price its dollars an hour.
	Lanes = 16
	Price = 0.1026
	// MaxAlive is the maximum number of workers for the Workloads.
	MaxAlive = 64

	minBoot, maxBoot = 40, 90     // seconds
	minBilled        = 60         // seconds
	lostOnRequeue    = 15         // seconds of work that a hash job loses if its worker ends without draining
	drainGrace       = 90         // seconds that a draining worker gives its programs
	horizon          = 30 * 86400 // seconds after which a simulation stops
	// scale converts lane-seconds to iterations.
	scale = 1e6
)

// Workload is a list of jobs in the order of their arrival.
type Workload struct {
	Name string
	// At has the arrival time of each job, in seconds.
	At []float64
	// Cost has the work of each job, in lane-seconds.
	Cost []float64
	// Second is the index of the first program job of a second kind, or 0 if there is only one kind.
	Second int
	// Cores is a worker's core count, if the jobs are program jobs.
	Cores int
	// Handlers means that a handler program serves the program jobs.
	Handlers bool

	lanes int // a worker's lanes; 0 means Lanes
}

func (w *Workload) isHash() bool { return w.Cores == 0 }

// slots returns the number of jobs that a worker runs at once.
func (w *Workload) slots() int { return cmp.Or(w.Cores, w.lanes, Lanes) }

// Workloads returns the seven workloads that every rule is measured by. They are deterministic.
func Workloads() []Workload { return workloads(7) }

func workloads(seed int64) []Workload {
	r := rand.New(rand.NewSource(seed))
	var all []Workload
	make := func(name string, fill func(add func(at, cost float64))) {
		w := Workload{Name: name}
		fill(func(at, cost float64) { w.At, w.Cost = append(w.At, at), append(w.Cost, cost) })
		all = append(all, w)
	}
	exp := func(mean float64) float64 { return r.ExpFloat64() * mean }

	make("A burst", func(add func(at, cost float64)) {
		for range 100_000 {
			add(1, 2*math.Exp(0.8*r.NormFloat64()-0.32))
		}
	})

	make("B steady", func(add func(at, cost float64)) {
		for t := 0.0; t < 6*3600; {
			t += exp(0.5)
			add(t, exp(20))
		}
	})

	make("C heavy tail", func(add func(at, cost float64)) {
		for t := 0.0; t < 3*3600; {
			t += exp(0.2)
			add(t, min(3600, 2*math.Pow(r.Float64(), -1/1.2)))
		}
	})

	make("D diurnal", func(add func(at, cost float64)) {
		for t := 0.0; t < 86400; {
			t += exp(1 / max(0.02, 5*(1-math.Cos(2*math.Pi*t/86400))))
			add(t, exp(10))
		}
	})

	make("E chain", func(add func(at, cost float64)) { add(1, 7200) })

	make("F bursts", func(add func(at, cost float64)) {
		for t := 0.0; t < 8*3600; t += 600 + exp(600) {
			for range 300 {
				add(t+1, exp(20))
			}
		}
	})

	make("G mixed", func(add func(at, cost float64)) {
		for range 20_000 {
			add(1, exp(3))
		}
		for range 40 {
			add(1, 1800+exp(1800))
		}
	})
	all[len(all)-1].Second = 20_000

	return all
}

// Work returns the lane-seconds of all jobs.
func (w Workload) Work() float64 {
	var sum float64
	for _, c := range w.Cost {
		sum += c
	}
	return sum
}

// Bound returns figures that no rule can beat: the cost of lanes that are always busy after the fastest boot, and the
// latency of jobs that start at once. The bounds on cost and on latency hold separately; a rule need not be able to reach
// both.
func (w Workload) Bound() Result {
	longest := slices.Max(w.Cost)
	sorted := slices.Sorted(slices.Values(w.Cost))
	return Result{
		Dollars: Price / 3600 * (max(w.Work()/float64(w.slots()), longest) + minBoot),
		Mean:    w.Work() / float64(len(w.Cost)),
		P95:     percentile(sorted, 0.95),
	}
}

// Result is the outcome of a run. Times are in seconds, from a job's arrival to its
// end.
type Result struct {
	Dollars  float64 `json:"dollars"`
	Mean     float64 `json:"mean_seconds"`
	P95      float64 `json:"p95_seconds"`
	Launches float64 `json:"launches"`
	Peak     float64 `json:"peak"`     // highest number of live instances
	Moved    float64 `json:"moved"`    // number of times that a running job was requeued
	Stranded float64 `json:"stranded"` // number of jobs that never ended
}

// Rule sizes a fleet.
type Rule struct {
	Name string
	// Tick is the time between two decisions, and First the time of the first decision, in seconds.
	Tick, First float64
	// Idle is the idle timeout, in seconds, of a worker that was given no other. Tail is the time still billed for workers
	// that are alive after the last job; 0 means that the simulation waits for their end. Poll is how often an idle worker
	// polls for work; 0 means that it gets work immediately.
	Idle, Tail, Poll float64
	// Event makes the rule also decide a second after a job arrives, if there is no worker.
	Event bool
	// Drain is the drain time in seconds. Hash jobs that take longer start first, and within each group the shortest job
	// first. If it is 0, they start in the order of arrival, as program jobs do.
	Drain float64
	// Boot is the time from a launch to the worker's first request, in seconds; 0 means a random time, as on EC2.
	Boot float64

	packs  bool // program jobs fill one worker after another; otherwise the longest waiter gets a job
	decide func(w *simulation)
}

// Mean returns the mean of several runs.
func Mean(runs []Result) Result {
	var r Result
	n := float64(len(runs))
	for _, x := range runs {
		r.Dollars += x.Dollars / n
		r.Mean += x.Mean / n
		r.P95 += x.P95 / n
		r.Launches += x.Launches / n
		r.Peak += x.Peak / n
		r.Moved += x.Moved / n
		r.Stranded += x.Stranded / n
	}
	return r
}

func percentile(sorted []float64, p float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(int(p*float64(len(sorted))), len(sorted)-1)]
}
