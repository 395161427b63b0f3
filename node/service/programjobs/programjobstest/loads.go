package programjobstest

import (
	"fmt"
	"slices"
	"time"
)

// This file has the loads that run both at a single node and at a pair. The worker that fails asks the first node, and
// the other worker asks the node with the index other.

// WithRetries returns a copy of l for each number of retries.
func (l Load) WithRetries(retries ...int) (all []Load) {
	name := l.Name
	for _, l.Retries = range retries {
		l.Name = fmt.Sprint(name, ",r", l.Retries)
		all = append(all, l)
	}
	return all
}

// Edit returns a copy of inputs that f has changed.
func Edit(inputs []Input, f func(i int, in *Input)) []Input {
	inputs = slices.Clone(inputs)
	for i := range inputs {
		f(i, &inputs[i])
	}
	return inputs
}

// SuspectedWorkers returns loads in which a healthy worker fails many jobs in a row, while the other worker does not.
func SuspectedWorkers(other int) []Load {
	const second = time.Second
	badThenGood := func(bad int) []Input {
		return slices.Concat(
			slices.Repeat([]Input{{At: 10 * second, IsBad: true}}, bad),
			slices.Repeat([]Input{{At: 10 * second, Takes: second}}, 8),
		)
	}

	// The old worker has got SIGTERM, and finishes its long jobs.
	oldAndNew := []Worker{{Slots: 4, Node: other, StopAt: 5 * second}, {Slots: 4, StartAt: 6 * second}}
	longJobs := []Input{{Takes: 11 * second}, {Takes: 40 * second}, {Takes: 90 * second}, {Takes: 240 * second}}
	deploy := Load{Name: "deploy", Workers: oldAndNew, Inputs: slices.Concat(longJobs, badThenGood(20))}

	// One task of two always fails. The other needs much memory, which keeps it from the small worker.
	twoTasks := Load{Name: "badTask,r0", Workers: []Worker{{Slots: 4, Node: other}, {Slots: 4, Memory: 1 << 30}}}
	for at := range time.Duration(120) {
		twoTasks.Inputs = append(twoTasks.Inputs,
			Input{At: at * second, Label: "bad", IsBad: true},
			Input{At: at * second, Label: "good", Takes: second / 2, Memory: 8 << 30},
		)
	}

	besideFull := []Worker{{Slots: 1, Node: other}, {Slots: 4, StartAt: 5 * second}}
	firstImport := Load{Name: "firstImport", Workers: besideFull, Inputs: slices.Concat([]Input{{Takes: time.Hour}}, badThenGood(12))}

	return slices.Concat(deploy.WithRetries(0, 2), []Load{twoTasks}, firstImport.WithRetries(0, 2))
}

// HiddenWorkers returns loads in which a worker is broken, but the jobs or its requests make that hard to see.
func HiddenWorkers(seed uint64, other int) []Load {
	const second, forever = time.Second, 24 * time.Hour
	healthy, broken := Worker{Slots: 4, Node: other}, Worker{Slots: 4, BrokenUntil: forever}
	late, switching := broken, broken
	late.StartAt, switching.SwitchEvery = 30*second, 5*second

	backlog := Inputs(seed, 200, 0, 10*second, 0)
	scheduled := Edit(backlog, func(_ int, in *Input) { in.Delay = 30 * second })
	younger := slices.Repeat([]Input{{At: second, Takes: second / 10}}, 60)
	tagged := Edit(backlog, func(i int, in *Input) { in.Run = fmt.Sprint("import", i/10) })

	var all []Load
	for _, l := range []Load{
		{Name: "scheduled", Workers: []Worker{healthy, late}, Inputs: slices.Concat(scheduled, younger)},
		{Name: "runTags", Workers: []Worker{healthy, broken}, Inputs: tagged},
		{Name: "failsIn62s", Workers: []Worker{healthy, broken}, Inputs: Inputs(seed, 120, 0, 20*second, 0), FailsAfter: 62 * second},
		{Name: "switchesNodes", Workers: []Worker{healthy, switching}, Inputs: backlog},
	} {
		all = append(all, l.WithRetries(0, 2)...)
	}
	return all
}
