package ec2sim

import (
	"strconv"
	"strings"
	"time"

	"workmanager/jobs/registry"
)

// This file adds program jobs to the simulator.

// Programs is the Recommended rule, named for program jobs. Their durations are unknown in advance, they start in order,
// and none can move.
func Programs(drain time.Duration) Rule {
	r := Recommended(drain)
	r.Name = "Plan, kinds of unknown length"
	return r
}

// Cores is the core count of the simulated instance type, which has Lanes lanes and costs Price.
const Cores = 2

// ProgramWorkloads converts the Workloads to program jobs for workers with the given cores. A core
// runs one job at a time, so jobs are thinned out to keep the work per worker the same.
func ProgramWorkloads(cores int) []Workload { return forCores(Workloads(), cores) }

func forCores(loads []Workload, cores int) (all []Workload) {
	n := Lanes / cores
	for _, w := range loads {
		x := Workload{Name: strings.Replace(w.Name, "chain", "long job", 1), Second: w.Second / n, Cores: cores}
		for i := 0; i < len(w.At); i += n {
			x.At, x.Cost = append(x.At, w.At[i]), append(x.Cost, w.Cost[i])
		}
		all = append(all, x)
	}
	return all
}

// kindStats are a node's statistics for one kind.
type kindStats struct {
	queued, ended int64
	recent        int
	seconds       float64 // total duration of the recent jobs
}

// add records a finished job. As in the node's store, the count and the sum of the recent durations are halved when the
// count reaches 100, so older jobs weigh less.
func (r *kindStats) add(seconds float64) {
	if r.recent >= 100 {
		r.recent, r.seconds = r.recent/2, r.seconds/2
	}
	r.ended, r.recent, r.seconds = r.ended+1, r.recent+1, r.seconds+seconds
}

// handler serves both kinds of a workload with Handlers.
var handler = registry.Program{Name: "app", Version: "1", Serves: []string{"0", "1"}}

// programBacklog returns the backlog of each kind, as a node reports it.
func (w *simulation) programBacklog() []registry.ProgramBacklog {
	backlog := make([]registry.ProgramBacklog, 1+min(w.load.Second, 1))
	for i := range backlog {
		k := w.kinds[i]
		b := registry.ProgramBacklog{Kind: strconv.Itoa(i), Run: registry.DefaultExpect, Ended: k.ended, Measured: k.recent > 0}
		if b.Measured {
			b.Run = time.Duration(k.seconds / float64(k.recent) * 1e9)
		}
		if k.queued > 0 {
			b.Queued = []registry.QueuedJobs{{Count: k.queued}}
		}
		if w.load.Handlers {
			b.Handler = &handler
		}
		b.Running = make([]registry.RunningJob, 0, w.running())
		backlog[i] = b
	}
	for _, m := range w.alive {
		for _, c := range m.running {
			backlog[c.kind].Running = append(backlog[c.kind].Running, registry.RunningJob{Worker: m.ID, Since: toTime(c.began)})
		}
	}
	return backlog
}
