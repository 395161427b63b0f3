package ec2

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

const (
	// Arrivals reports a rate only if jobs arrived in seven of the last nine periods. The steady estimate uses periods of a
	// minute. While it is 0, a faster estimate with periods of shortPeriodSeconds detects the start of a stream of jobs.
	shortPeriodSeconds = 10
	// medianWindow is the number of calls of Programs (nine minutes) over which the median of mean
	// durations is taken. A single very long job inflates the mean for a while, but does not predict later jobs.
	medianWindow = 54
)

// Intake measures the arrival rate and typical duration of program jobs per kind, for scaling decisions.
type Intake struct{ kinds map[string]*kindArrivals }

type kindArrivals struct {
	steady, shortTerm Arrivals
	jobs              int64           // number of ended, running and queued jobs at the last call
	means             []time.Duration // latest mean durations, oldest first
	needs             jobs.Needs      // see Program.Needs
	activeAt          time.Time       // see Program.ActiveAt

	// The remaining fields are for a kind with a handler program. See Program.QueuedSince.
	queuedSince time.Time
	outside     map[string]int // by worker outside the fleet: the most jobs it was seen to run at once
}

// Programs counts the jobs that arrived since the last call. It returns the kinds that have open jobs, and those
// that were active within longIdle.
func (in *Intake) Programs(now time.Time, backlog []registry.ProgramBacklog) (out []Program) {
	kinds := make(map[string]*kindArrivals, len(backlog))
	for _, b := range backlog {
		all := b.Ended + countQueued(b.Queued)
		for _, r := range b.Running {
			if b.IsServed(r.Owner) {
				all++
			}
		}

		k := cmp.Or(in.kinds[b.Kind], &kindArrivals{jobs: all, shortTerm: Arrivals{seconds: shortPeriodSeconds}})
		arrived := float64(max(all-k.jobs, 0))
		k.steady.Add(now, arrived)
		k.shortTerm.Add(now, arrived)

		// b.Run is a job's duration: the recent mean if b.Measured is set, and otherwise an estimate.
		median := b.Run
		if b.Measured {
			k.means = append(k.means[max(0, len(k.means)+1-medianWindow):], b.Run)
			median = slices.Sorted(slices.Values(k.means))[len(k.means)/2]
		}
		k.jobs, kinds[b.Kind] = all, k

		hasOpenHandlerJobs := b.Handler != nil && all > b.Ended
		if arrived > 0 || hasOpenHandlerJobs {
			k.activeAt = now
		}
		if len(b.Running) > 0 {
			k.needs = b.Running[0].Needs
		} else if len(b.Queued) > 0 {
			k.needs = b.Queued[0].Needs
		}

		p := Program{ProgramBacklog: b, Rate: cmp.Or(k.steady.Rate(now), k.shortTerm.Rate(now)), Usual: median, Needs: k.needs, ActiveAt: k.activeAt}
		if b.Handler != nil {
			k.observeHandlerKind(now, &p)
		}

		isOpen := all > b.Ended || len(b.Running) > 0 || b.Unserved.Count > 0
		if isOpen || now.Sub(p.ActiveAt) < longIdle {
			out = append(out, p)
		}
	}

	in.kinds = kinds
	return out
}

// observeHandlerKind sets the fields of p that are for a kind with a handler program.
func (k *kindArrivals) observeHandlerKind(now time.Time, p *Program) {
	if len(p.Queued) == 0 {
		k.queuedSince = time.Time{}
	} else if k.queuedSince.IsZero() {
		k.queuedSince = now
	}
	p.QueuedSince = k.queuedSince

	// Workers do not announce their concurrency, so it is inferred from the jobs that they hold.
	held := map[string]int{}
	for _, r := range p.Running {
		if p.IsServed(r.Owner) {
			held[r.Worker]++
		}
	}
	outside := map[string]int{}
	for _, name := range slices.AppendSeq(slices.Clone(p.Workers), maps.Keys(held)) {
		if isOutside(name) && outside[name] == 0 {
			outside[name] = max(k.outside[name], held[name], 1)
			p.OutsideSlots += outside[name]
		}
	}
	k.outside = outside
}
