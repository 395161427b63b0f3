package ec2

import (
	"cmp"
	"slices"
	"time"

	"workmanager/jobs"
)

const (
	// onsetSeconds is the period by which a stream of jobs is noticed before it has lasted for
	// seven minutes. Programs start in their order, so all of them would wait behind its backlog.
	onsetSeconds = 10
	// usualLooks is over how many decisions the median of a kind's mean run time is taken: nine
	// minutes. One very long run multiplies the mean for a while, and says little of the next.
	usualLooks = 54
)

// Intake measures the work that keeps coming in for each kind.
type Intake struct{ kinds map[string]*intake }

type intake struct {
	steady, onset Arrivals
	jobs          int64
	means         []time.Duration // the latest, oldest first
}

// Programs counts the jobs that are new since the last call, and returns the kinds with open
// jobs.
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
		usual := b.Run
		if b.Measured {
			k.means = append(k.means[max(0, len(k.means)+1-usualLooks):], b.Run)
			usual = slices.Sorted(slices.Values(k.means))[len(k.means)/2]
		}
		if k.jobs, kinds[b.Kind] = all, k; all > b.Ended {
			out = append(out, Program{b, cmp.Or(k.steady.Rate(now), k.onset.Rate(now)), usual})
		}
	}
	in.kinds = kinds
	return out
}
