package programjobs_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

// The matrix has the loads that throttling helps, and those that it could harm. Try a change of the rule on all of them:
//
//	WORKMANAGER_E2E_LONG=soak go test -v -run Throttle_ ./node/service/programjobs ./node/tests/pairtest

type (
	load    = programjobstest.Load
	input   = programjobstest.Input
	workers = []programjobstest.Worker
)

const (
	second  = time.Second
	minute  = time.Minute
	forever = 24 * time.Hour
)

var (
	healthy = programjobstest.Worker{Slots: 4}
	broken  = programjobstest.Worker{Slots: 4, BrokenUntil: forever}

	edit        = programjobstest.Edit
	withRetries = load.WithRetries
)

// Guarantee: failing-jobs.
func TestThrottle_savesTheBacklogFromABrokenWorker(t *testing.T) { checkLoads(t, matrix.brokenWorkers) }

// Guarantee: failing-jobs.
func TestThrottle_sparesHealthyWorkersBesideBadInputs(t *testing.T) { checkLoads(t, matrix.badInputs) }

// Guarantee: failing-jobs.
func TestThrottle_endsWithTheFault(t *testing.T) { checkLoads(t, matrix.passingFaults) }

func TestThrottle_sparesHealthyWorkersOfLongJobs(t *testing.T) { checkLoads(t, matrix.longJobs) }

// Whatever the tags, delays and durations of its jobs, a broken worker is named, and a healthy one is not.
//
// Guarantee: failing-jobs.
func TestThrottle_generatedLoads(t *testing.T) {
	tier.Long(t)
	for seed := range uint64(tier.Repeats(2, 24)) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			l, want := matrix(seed).generate()
			t.Logf("workers %+v; the last input %+v; failures take %v", l.Workers, l.Inputs[len(l.Inputs)-1], l.FailsAfter)
			l.Check(t, start(t).site(), seed, want)
		})
	}
}

// generate returns a load with a broken worker if the seed is even, and otherwise with a run of bad inputs.
func (m matrix) generate() (load, programjobstest.Bounds) {
	rng := rand.New(rand.NewPCG(uint64(m), 3))
	oneOf := func(n ...int) int { return n[rng.IntN(len(n))] }
	perRun, labels := oneOf(1, 10, 1000), oneOf(1, 2, 1000)
	delay := time.Duration(oneOf(0, 20)) * second
	decorate := func(i int, in *input) {
		in.Run, in.Label, in.Delay = fmt.Sprint("batch", i/perRun), fmt.Sprint("task", i%labels), delay
	}

	if m%2 == 0 {
		failsAfter := time.Duration(oneOf(0, 5, 40, 70)) * second
		backlog := edit(m.backlog(160, 20*second), decorate)
		younger := m.burst(second, oneOf(0, 60), second/10, 0)
		late := programjobstest.Worker{Slots: oneOf(1, 4, 16), StartAt: 25 * second, BrokenUntil: forever}
		l := load{Workers: workers{healthy, late}, Inputs: slices.Concat(backlog, younger), Retries: 2, FailsAfter: failsAfter}
		return l, programjobstest.Bounds{NamedAt: 90 + 10*int(failsAfter/second)}
	}

	inputs := slices.Concat(m.burst(10*second, oneOf(5, 20, 100), 0, 1), m.burst(10*second, 8, second, 0))
	old := programjobstest.Worker{Slots: 2, StopAt: time.Duration(oneOf(0, 5)) * second}
	l := load{
		Workers: workers{old, {Slots: oneOf(1, 4, 16), StartAt: 6 * second}},
		Inputs:  slices.Concat(hourLong, m.backlog(1, time.Duration(oneOf(12, 32, 200))*second), edit(inputs, decorate)),
		Retries: oneOf(0, 2),
	}
	return l, programjobstest.Bounds{Wait: 70} // with retries, the probes of the first minute are excused
}

// quickLoads run in the quick tier, and the others in the soak.
var quickLoads = []string{
	"1min,r0", "restartsOnce,r2", "groups,r2", "badRun,otherBusy", "badRun,twoFree", "30%,15s,r2", "fourFlakes,r2",
	"outage,atStart,r2", "repairedAt20s,r2", "20bad,urgent,r2", "10%,joins,r2", "replaced,r1", "deploy,r0", "badTask,r0",
	"firstImport,r0", "badArrivals,otherBusy",
}

func checkLoads(t *testing.T, loads func(matrix) []load) {
	jobstest.SkipIfRace(t)
	for seed := range uint64(tier.Repeats(1, 3)) {
		for _, l := range loads(matrix(seed)) {
			if !slices.Contains(quickLoads, l.Name) && !tier.IsSoak() {
				continue
			}
			t.Run(fmt.Sprint(l.Name, ",seed", seed), func(t *testing.T) {
				t.Parallel()
				want, isKnown := matrixBounds[l.Name]
				if !isKnown {
					t.Error("the load has no bounds")
				}
				l.Check(t, start(t).site(), seed, want)
			})
		}
	}
}

func (f *fixture) site() programjobstest.Site {
	steppedAt := f.clock()
	sleep := func(d time.Duration) {
		f.pass(d)
		if f.clock().Sub(steppedAt) >= 200*time.Millisecond {
			steppedAt = f.clock()
			f.step()
			jobstest.Check(f.t, f.store.TaskTable.SortFair(f.t.Context()))
		}
	}
	return programjobstest.Site{Nodes: []*programjobs.Queue{f.Queue}, Now: f.clock, Sleep: sleep, Hold: f.HoldRequest}
}

// matrix is the seed of the loads.
type matrix uint64

// burst returns n jobs that arrive together. A share bad of them always fails.
func (m matrix) burst(at time.Duration, n int, takes time.Duration, bad float64) []input {
	return edit(m.stream(n, 0, takes, bad), func(_ int, in *input) { in.At = at })
}

func (m matrix) stream(n int, every, takes time.Duration, bad float64) []input {
	return programjobstest.Inputs(uint64(m), n, every, takes, bad)
}

func (m matrix) backlog(n int, takes time.Duration) []input { return m.burst(0, n, takes, 0) }

// badRun returns 1,000 bad inputs, with good ones behind them.
func (m matrix) badRun(at time.Duration) []input {
	return slices.Concat(m.burst(at, 1000, second, 1), m.burst(at, 20, second, 0))
}

func (m matrix) brokenWorkers() (all []load) {
	usual, pair := m.backlog(240, 15*second), workers{healthy, broken}
	beside := func(w programjobstest.Worker) workers {
		w.BrokenUntil = forever
		return workers{healthy, w}
	}
	groups := edit(usual, func(i int, in *input) { in.Group = fmt.Sprint(i % 40) })
	owners := edit(usual, func(i int, in *input) { in.Owner = fmt.Sprint("owner", i%4) })
	labels := edit(usual, func(i int, in *input) { in.Label = fmt.Sprint(i / 60) })
	twoOwners := edit(m.backlog(480, 15*second), func(i int, in *input) { in.Owner = []string{"ann", "bob"}[i%2] })
	ownWorkers := workers{{Slots: 4, Owner: "ann"}, {Slots: 4, Owner: "bob"}, {Slots: 4, Owner: "ann", BrokenUntil: forever}}
	half := workers{healthy, healthy, broken, broken}

	for _, l := range []load{
		{Name: "1min", Workers: pair, Inputs: m.backlog(16, 15*second)},
		{Name: "15min", Workers: pair, Inputs: usual},
		{Name: "60min", Workers: pair, Inputs: m.backlog(960, 15*second)},
		{Name: "3healthy", Workers: workers{healthy, healthy, healthy, broken}, Inputs: m.backlog(720, 15*second)},
		{Name: "jobs0.1s", Workers: pair, Inputs: m.backlog(2400, second/10)},
		{Name: "jobs10min", Workers: workers{{Slots: 16}, broken}, Inputs: m.backlog(96, 10*minute)},
		{Name: "restartsOnce", Workers: beside(programjobstest.Worker{Slots: 4, RestartAt: 30 * second}), Inputs: usual},
		{Name: "restartsEach30s", Workers: beside(programjobstest.Worker{Slots: 4, RestartEvery: 30 * second}), Inputs: usual},
		{Name: "50slots", Workers: beside(programjobstest.Worker{Slots: 50}), Inputs: usual},
		{Name: "half", Workers: half, Inputs: m.backlog(480, 15*second)},
		{Name: "breaksLater", Workers: beside(programjobstest.Worker{Slots: 4, BrokenFrom: 2 * minute}), Inputs: usual},
		{Name: "failsIn5s", Workers: pair, Inputs: usual, FailsAfter: 5 * second},
		{Name: "and30%bad", Workers: pair, Inputs: m.burst(0, 340, 15*second, 0.3)},
		{Name: "trickle", Workers: half, Inputs: m.stream(180, 5*second, second, 0)},
		{Name: "groups", Workers: pair, Inputs: groups},
		{Name: "4owners", Workers: pair, Inputs: owners},
		{Name: "ownWorkers", Workers: ownWorkers, Inputs: twoOwners},
		{Name: "fair", Workers: pair, Inputs: labels, IsFair: true},
		{Name: "lostLeases", Workers: workers{{Slots: 4, Loses: 0.05}, {Slots: 4, BrokenUntil: forever, Loses: 0.2}}, Inputs: usual},
	} {
		all = append(all, withRetries(l, 0, 1, 2)...)
	}

	all = append(all, programjobstest.HiddenWorkers(uint64(m), 0)...)
	return append(all,
		load{Name: "celery", Workers: pair, Inputs: usual, Retries: 1, Failure: jobs.TaskReport{Final: true}},
		load{Name: "jobs30min,r2", Workers: workers{{Slots: 16}, broken}, Inputs: m.backlog(48, 30*minute), Retries: 2},
		load{Name: "healthyJoinsLate,r2", Workers: workers{{Slots: 4, StartAt: 3 * second}, broken}, Inputs: usual, Retries: 2},
	)
}

var (
	two        = workers{healthy, healthy}
	small      = workers{{Slots: 1}, {Slots: 1}}
	besideBusy = workers{{Slots: 1}, {Slots: 4, StartAt: second}} // the first is busy with hourLong
	hourLong   = []input{{Takes: time.Hour}}
)

func (m matrix) badInputs() []load {
	large := edit(m.badRun(5*second), func(_ int, in *input) { in.Memory = 8 << 30 })
	trickle := slices.Concat(m.stream(60, 5*second, second, 1), m.burst(5*minute, 20, second, 0))
	cron := slices.Concat(hourLong, m.stream(30, minute, second, 1)[1:], m.burst(30*minute+second, 1, second, 0))
	warmUp := slices.Concat(hourLong, m.burst(2*second, 8, second, 0))
	flaky := func(n int) []input {
		return slices.Concat(hourLong, slices.Repeat([]input{{At: 2 * second, Takes: second, FailsOnce: true}}, n))
	}
	// Ann's inputs are all bad, and come first.
	tenants := slices.Concat(
		edit(m.burst(10*second, 500, second, 1), func(_ int, in *input) { in.Label = "ann" }),
		edit(m.burst(10*second, 100, second, 0), func(_ int, in *input) { in.Label = "bob" }),
	)
	owners := edit(tenants, func(_ int, in *input) { in.Owner = in.Label })
	losing := workers{{Slots: 4, Loses: 0.1}, {Slots: 4, Loses: 0.1}}
	// The last job in sight is bad in these, so it must not displace an urgent job, or the turn of a label.
	urgent := slices.Concat(hourLong, m.burst(10*second, 200, second, 1), []input{{At: 20 * second, Takes: second, Priority: 1}})
	annLast := slices.Concat(hourLong, tenants[:10], tenants[500:520], tenants[10:200])
	annLast = edit(annLast, func(i int, in *input) { in.At += time.Duration(min(i/11, 1)) * 2 * second })
	badEnds := slices.Concat(hourLong, m.burst(10*second, 12, second, 1), m.burst(10*second, 8, second, 0), m.burst(10*second, 12, second, 1))
	// One customer's bad jobs keep arriving, so the last job in sight is often bad.
	badArrivals := func(atHead int) []input {
		arrivals := edit(m.stream(120, 5*second, second, 1), func(_ int, in *input) { in.At += 10 * second })
		return slices.Concat(hourLong, m.burst(10*second, atHead, second, 1), m.burst(10*second, 8, second, 0), arrivals)
	}

	return append(programjobstest.SuspectedWorkers(0), []load{
		{Name: "badArrivals,otherBusy", Workers: besideBusy, Inputs: badArrivals(5)},
		{Name: "badArrivals,10bad,otherBusy", Workers: besideBusy, Inputs: badArrivals(10)},
		{Name: "badArrivals,10bad,oneSlot", Workers: workers{{Slots: 1}, {Slots: 1, StartAt: second}}, Inputs: badArrivals(10)},
		{Name: "badRun,urgent,otherBusy", Workers: besideBusy, Inputs: urgent},
		{Name: "badLabelLast,fair,otherBusy", Workers: besideBusy, Inputs: annLast, IsFair: true},
		{Name: "badAtBothEnds,otherBusy", Workers: besideBusy, Inputs: badEnds},
		{Name: "badRun,lone", Workers: workers{healthy}, Inputs: m.badRun(0)},
		{Name: "badRun,twoFree", Workers: two, Inputs: m.badRun(0)},
		{Name: "badRun,twoFree,r2", Workers: two, Inputs: m.badRun(0), Retries: 2},
		{Name: "badRun,otherBusy", Workers: besideBusy, Inputs: slices.Concat(warmUp, m.badRun(10*second))},
		{Name: "badRun,otherBusy,newKind", Workers: besideBusy, Inputs: slices.Concat(hourLong, m.badRun(10*second))},
		{Name: "badRun,otherTooSmall", Workers: workers{{Slots: 4, Memory: 1 << 30}, healthy}, Inputs: slices.Concat(m.backlog(8, second), large)},
		{Name: "badOwner,otherBusy", Workers: besideBusy, Inputs: slices.Concat(warmUp, owners)},
		{Name: "badLabel,fair", Workers: two, Inputs: tenants, IsFair: true},
		{Name: "badLabel,fair,otherBusy", Workers: besideBusy, Inputs: slices.Concat(warmUp, tenants), IsFair: true},
		{Name: "badTrickle,twoIdle,r2", Workers: two, Inputs: trickle, Retries: 2},
		{Name: "badTrickle,secondJoins,r2", Workers: workers{healthy, {Slots: 4, StartAt: 290 * second}}, Inputs: trickle, Retries: 2},
		{Name: "badEachMinute,otherBusy,r2", Workers: besideBusy, Inputs: cron, Retries: 2},
		{Name: "30%,0.1s", Workers: small, Inputs: m.burst(0, 3000, second/10, 0.3)},
		{Name: "30%,15s,r2", Workers: two, Inputs: m.burst(0, 400, 15*second, 0.3), Retries: 2},
		{Name: "30%,10min,unequal", Workers: workers{{Slots: 2}, {Slots: 50}}, Inputs: m.burst(0, 220, 10*minute, 0.3)},
		{Name: "30%,permanent", Workers: two, Inputs: m.burst(0, 400, 15*second, 0.3), Retries: 2, Failure: jobs.TaskReport{Final: true}},
		{Name: "30%,lostLeases,r2", Workers: losing, Inputs: m.burst(0, 400, 15*second, 0.3), Retries: 2},
		{Name: "90%,0.1s", Workers: small, Inputs: m.burst(0, 3000, second/10, 0.9)},
		{Name: "90%,15s", Workers: two, Inputs: m.burst(0, 2000, 15*second, 0.9)},
		{Name: "90%,15s,r2", Workers: two, Inputs: m.burst(0, 1000, 15*second, 0.9), Retries: 2},
		{Name: "90%,15s,unequal", Workers: workers{{Slots: 1}, {Slots: 16}}, Inputs: m.burst(0, 1500, 15*second, 0.9)},
		{Name: "oneFlake,r2", Workers: besideBusy, Inputs: flaky(1), Retries: 2},
		{Name: "fourFlakes,r2", Workers: besideBusy, Inputs: flaky(4), Retries: 2},
		{Name: "fourFlakes,r1", Workers: besideBusy, Inputs: flaky(4), Retries: 1},
	}...)
}

func (m matrix) passingFaults() []load {
	usual, stream := m.backlog(240, 15*second), m.stream(600, second/2, 2*second, 0)
	outages := []load{
		{Name: "outage,r2", Workers: two, Inputs: stream, Retries: 2},
		{Name: "outage,r10", Workers: two, Inputs: stream, Retries: 10},
		{Name: "outage,unequal,r10", Workers: workers{{Slots: 1}, {Slots: 8}}, Inputs: stream, Retries: 10},
		{Name: "outage,snooze,r2", Workers: two, Inputs: stream, Retries: 2, Failure: jobs.TaskReport{Back: true, RetryAfter: 30 * second}},
		{Name: "outage,retryAfter,r10", Workers: two, Inputs: stream, Retries: 10, Failure: jobs.TaskReport{RetryAfter: 30 * second}},
		{Name: "outage,otherBusy,r10", Workers: besideBusy, Inputs: slices.Concat(hourLong, m.stream(300, second, 2*second, 0)[2:]), Retries: 10},
	}
	for i := range outages {
		outages[i].OutageFrom, outages[i].OutageUntil = minute, 3*minute
	}

	repairedAt := func(at time.Duration) workers { return workers{healthy, {Slots: 4, BrokenUntil: at}} }
	newcomer := programjobstest.Worker{Slots: 50, StartAt: 2 * minute, BrokenFrom: 2 * minute, BrokenUntil: 2 * minute}
	return append(outages, []load{
		{Name: "outage,backlog,r1", Workers: two, Inputs: usual, Retries: 1, OutageFrom: 10 * second, OutageUntil: 19 * second},
		{Name: "outage,atStart,r1", Workers: two, Inputs: usual, Retries: 1, OutageUntil: 900 * time.Millisecond},
		{Name: "outage,atStart,r2", Workers: two, Inputs: usual, Retries: 2, OutageUntil: 4 * second},
		{Name: "newcomer,50slots,r2", Workers: workers{healthy, broken, newcomer}, Inputs: m.backlog(80, 10*minute), Retries: 2},
		{Name: "repairedAt20s,r2", Workers: repairedAt(20 * second), Inputs: usual, Retries: 2},
		{Name: "repairedAt5min,r2", Workers: repairedAt(5 * minute), Inputs: usual, Retries: 2},
		{Name: "repairedAt5min,jobs10min,r2", Workers: repairedAt(5 * minute), Inputs: m.backlog(24, 10*minute), Retries: 2},
	}...)
}

// longJobs take minutes, so a failure is reported long before the successes of the jobs that began with it.
func (m matrix) longJobs() []load {
	const at = 7*minute + 5*second
	badRun := slices.Concat(m.backlog(1, 5*minute), m.burst(7*minute, 1, 5*minute, 0), m.burst(at, 20, 0, 1))
	urgent := []input{{At: 9 * minute, Takes: 5 * minute, Priority: 1}}
	longer := slices.Concat(m.backlog(1, 30*minute), m.burst(40*minute, 1, 30*minute, 0), m.burst(41*minute, 20, 0, 1), m.burst(41*minute, 1, 30*minute, 0))
	var bursts []input
	for i := range time.Duration(6) {
		bursts = slices.Concat(bursts, m.backlog(14, 3*minute+i*second), m.burst(0, 30, 0, 1))
	}

	joins := workers{healthy, {Slots: 32, StartAt: 4 * minute}}
	replaced := workers{healthy, {Slots: 4, BrokenUntil: forever, StopAt: 2 * minute}, {Slots: 16, StartAt: 130 * second}}
	newcomer := workers{healthy, broken, {Slots: 32, StartAt: 6 * minute}}
	return slices.Concat(
		withRetries(load{Name: "20bad", Workers: small, Inputs: slices.Concat(badRun, m.burst(at+second, 1, 5*minute, 0))}, 0, 2),
		withRetries(load{Name: "20bad,urgent", Workers: small, Inputs: slices.Concat(badRun, urgent)}, 2),
		withRetries(load{Name: "20bad,backlog", Workers: small, Inputs: slices.Concat(badRun, m.burst(at+second, 10, 5*minute, 0))}, 2, 10),
		withRetries(load{Name: "20bad,30min", Workers: small, Inputs: longer}, 2),
		withRetries(load{Name: "bursts", Workers: two, Inputs: bursts}, 0, 2),
		withRetries(load{Name: "bursts,small", Workers: small, Inputs: bursts[:len(bursts)/2]}, 0, 2),
		withRetries(load{Name: "10%,small", Workers: small, Inputs: m.burst(0, 40, 3*minute, 0.1)}, 2, 10),
		withRetries(load{Name: "30%,small", Workers: small, Inputs: m.burst(0, 40, 3*minute, 0.3)}, 0, 2, 10),
		withRetries(load{Name: "10%,4slots", Workers: workers{healthy, healthy, healthy}, Inputs: m.burst(0, 120, 3*minute, 0.1)}, 2, 10),
		withRetries(load{Name: "10%,joins", Workers: joins, Inputs: m.burst(0, 130, 5*minute, 0.1)}, 0, 2, 10),
		withRetries(load{Name: "30%,joins", Workers: joins, Inputs: m.burst(0, 130, 5*minute, 0.3)}, 0, 2),
		withRetries(load{Name: "replaced", Workers: replaced, Inputs: m.backlog(12, 5*minute)}, 1, 2),
		withRetries(load{Name: "replaced,10%", Workers: replaced, Inputs: m.burst(0, 60, 5*minute, 0.1)}, 2),
		withRetries(load{Name: "newcomer,10%", Workers: newcomer, Inputs: m.burst(0, 100, 5*minute, 0.1)}, 2),
		withRetries(load{Name: "newcomer,timeouts", Workers: newcomer, Inputs: m.backlog(72, 5*minute), FailsAfter: 30 * second}, 2),
	)
}
