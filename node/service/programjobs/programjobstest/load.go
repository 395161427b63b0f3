package programjobstest

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node/service/programjobs"
)

// Load is a set of simulated workers and their jobs, all of kind k. Its times count from its start.
type Load struct {
	Name    string
	Workers []Worker
	Inputs  []Input // sorted by At
	Retries int
	IsFair  bool

	Failure                 jobs.TaskReport // the other fields of a failure's report
	FailsAfter              time.Duration   // replaces failTime
	OutageFrom, OutageUntil time.Duration   // every worker fails in this period
}

// Worker is a simulated worker.
type Worker struct {
	Slots                   int
	Memory                  int64         // 0 means no limit
	Owner                   string        // "" if it takes the jobs of all owners
	Node                    int           // an index of Site.Nodes, or AnyNode
	SwitchEvery             time.Duration // replaces Node: it asks each node of a pair in turn, even if the Site has one
	StartAt, StopAt         time.Duration // StopAt is 0 if it stays; after it, the worker only ends its jobs
	BrokenFrom, BrokenUntil time.Duration // it fails every job in this period
	RestartAt, RestartEvery time.Duration // it takes a new name then
	Loses                   float64       // the share of its leases that expire without a report
}

// AnyNode sends each request of a worker to a random node.
const AnyNode = -1

// Input is a job, and its behaviour on a healthy worker.
type Input struct {
	At, Takes time.Duration // a Load does not wait for a job that takes an hour
	Delay     time.Duration // from At to the job's earliest start
	IsBad     bool          // every attempt fails
	FailsOnce bool

	Owner, Run, Label, Group string
	Priority                 int
	Memory                   int64
}

// Inputs returns n jobs that arrive at intervals of every, and take about takes. A share bad of them always fails.
func Inputs(seed uint64, n int, every, takes time.Duration, bad float64) []Input {
	rng, all := rand.New(rand.NewPCG(seed, 2)), make([]Input, n)
	for i := range all {
		jitter := 0.8 + 0.4*rng.Float64()
		all[i] = Input{
			At:    time.Duration(i) * every,
			Takes: time.Duration(float64(takes) * jitter).Round(failTime),
			IsBad: rng.Float64() < bad,
		}
	}
	return all
}

// Site is the nodes that run a Load, and their clock.
type Site struct {
	Nodes []*programjobs.Queue
	Now   func() time.Time
	Sleep func(time.Duration)
	// Hold, if not nil, makes a worker count as waiting in a long poll until end is called.
	Hold func(worker, owner string) (end func())
}

// Result is the outcome of a Load.
type Result struct {
	Failed  int           // jobs with a good input that failed permanently
	Took    time.Duration // until the last job ended
	GoodAt  time.Duration // when the last job with a good input ended
	Wait    time.Duration // the longest wait for a first lease of a good job
	Urgent  time.Duration // the same among the jobs with a priority
	BackIn  time.Duration // from the end of a fault until each affected worker had filled its slots
	NamedAt time.Duration // when a node first set a worker aside; 0 if never
	Unnamed time.Duration // for how long a node then named no worker
	Blamed  string        // a worker that was set aside although it is never broken
}

func (r Result) String() string {
	return fmt.Sprintf("failed=%d took=%.0f good=%.0f wait=%.0f urgent=%.0f back=%.0f named=%.0f unnamed=%.0f blamed=%q",
		r.Failed, r.Took.Seconds(), r.GoodAt.Seconds(), r.Wait.Seconds(), r.Urgent.Seconds(), r.BackIn.Seconds(),
		r.NamedAt.Seconds(), r.Unnamed.Seconds(), r.Blamed)
}

// Bounds has upper bounds for the fields of a Result, with times in seconds. A time of 0 is not checked.
type Bounds struct{ Failed, Took, GoodAt, Wait, Urgent, BackIn, NamedAt, Unnamed int }

// Check runs the load, logs its result, and compares that with want.
func (l Load) Check(tb testing.TB, site Site, seed uint64, want Bounds) {
	tb.Helper()
	got := l.run(tb, site, seed)
	tb.Log(got)

	if got.Failed > want.Failed {
		tb.Errorf("%d good jobs failed, want at most %d", got.Failed, want.Failed)
	}
	if got.Blamed != "" {
		tb.Errorf("the healthy worker %s was set aside", got.Blamed)
	}
	if want.NamedAt > 0 && got.NamedAt == 0 {
		tb.Error("no worker was set aside")
	}

	checkTime := func(what string, got time.Duration, seconds int) {
		if limit := time.Duration(seconds) * time.Second; limit > 0 && got > limit {
			tb.Errorf("%s after %v, want at most %v", what, got, limit)
		}
	}
	checkTime("all jobs ended", got.Took, want.Took)
	checkTime("the good jobs ended", got.GoodAt, want.GoodAt)
	checkTime("a good job started", got.Wait, want.Wait)
	checkTime("an urgent job started", got.Urgent, want.Urgent)
	checkTime("the workers were back at their full rate", got.BackIn, want.BackIn)
	checkTime("a worker was set aside", got.NamedAt, want.NamedAt)
	checkTime("the warning was back", got.Unnamed, want.Unnamed)
}
