package ec2

import (
	"cmp"
	"slices"
	"time"
)

const (
	arrivalPeriods = 9 // complete ones that count
	arrivalRank    = 2 // how many of them may be lower than the rate
)

// Arrivals measures the rate at which work keeps coming in, per second, in the unit
// that it was added in. A burst does not count: at least seven of the last nine periods
// must have had work.
type Arrivals struct {
	seconds int64                       // of a period; 0 is a minute
	period  int64                       // the current one
	sums    [arrivalPeriods + 1]float64 // by period, including the current one
}

// Add counts work that arrived at now, at its full cost.
func (a *Arrivals) Add(now time.Time, work float64) {
	a.advance(now)
	a.sums[a.place(0)] += work
}

// Rate returns the rate: the third smallest of the last nine complete periods.
func (a *Arrivals) Rate(now time.Time) float64 {
	a.advance(now)
	var last [arrivalPeriods]float64
	for i := range last {
		last[i] = a.sums[a.place(i+1)]
	}
	slices.Sort(last[:])
	return last[arrivalRank] / float64(a.length())
}

func (a *Arrivals) length() int64 { return cmp.Or(a.seconds, 60) }

func (a *Arrivals) place(ago int) int {
	n := int64(len(a.sums))
	return int(((a.period-int64(ago))%n + n) % n)
}

// advance moves on to the period of now and clears the skipped periods. A clock that went back is
// ignored.
func (a *Arrivals) advance(now time.Time) {
	to := now.Unix() / a.length()
	if a.period == 0 || to-a.period > int64(len(a.sums)) {
		a.sums, a.period = [arrivalPeriods + 1]float64{}, max(to, a.period)
		return
	}
	for a.period < to {
		a.period++
		a.sums[a.place(0)] = 0
	}
}
