package ec2

import (
	"cmp"
	"slices"
	"time"

	"workmanager/jobs"
)

const (
	// Arrivals reports a rate only if jobs arrived in seven of the last nine periods. The steady estimate's
	// period is a minute. onsetSeconds is the period of the onset estimate, used while the steady rate is 0.
	onsetSeconds = 10
	// medianWindow is the number of calls of Programs (nine minutes) over which the median of mean
	// durations is taken. A single very long job inflates the mean for a while, but does not predict later jobs.
	medianWindow = 54
)

// Intake measures the arrival rate of program jobs per kind (program name), for scaling decisions.
type Intake struct{ kinds map[string]*intake }

type intake struct {
	steady, onset Arrivals
	jobs          int64           // ended, running and queued, at the last call
	means         []time.Duration // the latest, oldest first
}

// Programs counts the jobs that arrived since the last call, and returns the kinds with open jobs.
func (in *Intake) Programs(now time.Time, backlog []jobs.ProgramBacklog) (out []Program) {
	kinds := make(map[string]*intake, len(backlog))
	for _, b := range backlog {
		all := b.Ended + int64(len(b.Running))
		for _, q := range b.Queued {
			all += q.Count
		}
		k := cmp.Or(in.kinds[b.Kind], &intake{jobs: all, onset: Arrivals{seconds: onsetSeconds}})
		arrived := float64(max(all-k.jobs, 0))
		k.steady.Add(now, arrived)
		k.onset.Add(now, arrived)
		usual := b.Run // a job's duration: the recent mean if Measured, otherwise an estimate
		if b.Measured {
			k.means = append(k.means[max(0, len(k.means)+1-medianWindow):], b.Run)
			usual = slices.Sorted(slices.Values(k.means))[len(k.means)/2]
		}
		if k.jobs, kinds[b.Kind] = all, k; all > b.Ended {
			out = append(out, Program{b, cmp.Or(k.steady.Rate(now), k.onset.Rate(now)), usual})
		}
	}
	in.kinds = kinds
	return out
}
