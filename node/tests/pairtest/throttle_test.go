package pairtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

// TestThrottle_atAPair is the part of the matrix in node/service/programjobs in which each node sees only some of the failures.
//
// Guarantee: failing-jobs.
func TestThrottle_atAPair(t *testing.T) {
	tier.Soak(t)
	for seed := range uint64(2) {
		for _, load := range pairLoads(seed) {
			t.Run(fmt.Sprint(load.Name, ",seed", seed), func(t *testing.T) {
				t.Parallel()
				err := runVirtualPair(t, int(seed), func(p *virtualPair) {
					site := programjobstest.Site{Nodes: []*programjobs.Queue{p.x.tasks, p.y.tasks}, Now: time.Now, Sleep: p.sleep}
					load.Check(p.t, site, seed, pairBounds[load.Name])
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
	}
}

// pairBounds leave room for the order of goroutines, which no seed fixes.
var pairBounds = map[string]programjobstest.Bounds{
	"apart,r0":             {Failed: 24, Took: 330, NamedAt: 120},
	"apart,r2":             {Took: 350, NamedAt: 120},
	"apart,trickle,r0":     {Failed: 20, Took: 330, NamedAt: 240},
	"both,r0":              {Failed: 65, Took: 330}, // even a probe's report goes to a random node
	"both,r2":              {Took: 350, NamedAt: 240},
	"both,restartsOnce,r2": {Failed: 8, Took: 350, NamedAt: 270},
	"badRun":               {Took: 30},
	"90%":                  {Took: 280},
	"outage,r10":           {Took: 280},

	"deploy,r0":      {Took: 280, Wait: 30},
	"deploy,r2":      {Took: 280, Wait: 40},
	"badTask,r0":     {Took: 140},
	"firstImport,r0": {Took: 45, Wait: 30},
	"firstImport,r2": {Took: 800, Wait: 30},

	"scheduled,r0":     {Failed: 24, Took: 560, NamedAt: 120},
	"scheduled,r2":     {Took: 590, NamedAt: 120},
	"runTags,r0":       {Failed: 24, Took: 530, NamedAt: 120},
	"runTags,r2":       {Took: 560, NamedAt: 120},
	"failsIn62s,r0":    {Failed: 20, Took: 660, NamedAt: 570},
	"failsIn62s,r2":    {Took: 720, NamedAt: 570},
	"switchesNodes,r0": {Failed: 45, Took: 530, NamedAt: 120, Unnamed: 20},
	"switchesNodes,r2": {Took: 560, NamedAt: 120, Unnamed: 20},
}

func pairLoads(seed uint64) []programjobstest.Load {
	const forever, second = 24 * time.Hour, time.Second
	type workers = []programjobstest.Worker
	apart := workers{{Slots: 4, Node: 1}, {Slots: 4, BrokenUntil: forever}}
	both := workers{{Slots: 4, Node: programjobstest.AnyNode}, {Slots: 4, Node: programjobstest.AnyNode, BrokenUntil: forever}}
	restarted := slices.Clone(both)
	restarted[1].RestartAt = 30 * second
	healthy := workers{{Slots: 4}, {Slots: 4, Node: 1}}

	backlog := programjobstest.Inputs(seed, 120, 0, 10*second, 0)
	badRun := slices.Concat(programjobstest.Inputs(seed, 1000, 0, second, 1), programjobstest.Inputs(seed, 20, 0, second, 0))
	stream := programjobstest.Inputs(seed, 200, second, 4*second, 0)
	loads := []programjobstest.Load{
		{Name: "apart,r0", Workers: apart, Inputs: backlog},
		{Name: "apart,r2", Workers: apart, Inputs: backlog, Retries: 2},
		{Name: "apart,trickle,r0", Workers: apart, Inputs: programjobstest.Inputs(seed, 60, 5*second, second/10, 0)},
		{Name: "both,r0", Workers: both, Inputs: backlog},
		{Name: "both,r2", Workers: both, Inputs: backlog, Retries: 2},
		{Name: "both,restartsOnce,r2", Workers: restarted, Inputs: backlog, Retries: 2},
		{Name: "badRun", Workers: healthy, Inputs: badRun},
		{Name: "90%", Workers: healthy, Inputs: programjobstest.Inputs(seed, 1000, 0, 15*second, 0.9)},
		{Name: "outage,r10", Workers: healthy, Inputs: stream, Retries: 10, OutageFrom: 30 * second, OutageUntil: 150 * second},
	}

	loads = slices.Concat(loads, programjobstest.SuspectedWorkers(1), programjobstest.HiddenWorkers(seed, 1))

	// A node learns of its peer's workers within a second or so. Until then, a broken worker counts as the only one.
	for i := range loads {
		loads[i].Inputs = slices.Clone(loads[i].Inputs)
		for k := range loads[i].Inputs {
			loads[i].Inputs[k].At += 3 * second
		}
	}
	return loads
}
