package timeline

import (
	"cmp"
	"slices"
	"sort"
	"time"
)

const (
	// The axis omits an idle time of more than minOmittedGapSeconds and more than a quarter of the busy time.
	minOmittedGapSeconds = 30
	maxPeriods           = 200
)

// axis maps times to positions on the timeline, leaving out long idle gaps. Both are in seconds.
type axis struct {
	periods []period
	length  float64
}

// period is a continuous part of an axis.
type period struct {
	at         time.Time // wall-clock time at which the period starts
	start, end float64   // times, in seconds
	position   float64   // position of start on the axis
}

// newAxis returns the axis for items, which are sorted by start.
func newAxis(items []item) (a axis) {
	var busy []period
	for i := range items {
		it := &items[i]
		end := it.end
		// Count only the beginning of a lost attempt as busy time. The lease of a killed run may expire days later,
		// when its node starts again.
		if it.State == Lost {
			end = min(end, it.start+minOmittedGapSeconds)
		}
		if last := len(busy) - 1; last >= 0 && it.start-busy[last].end <= minOmittedGapSeconds {
			busy[last].end = max(busy[last].end, end)
		} else {
			busy = append(busy, period{at: it.At, start: it.start, end: end})
		}
	}

	var maxKeptGap float64
	var gaps []float64
	for i, p := range busy {
		if maxKeptGap += (p.end - p.start) / 4; i > 0 {
			gaps = append(gaps, p.start-busy[i-1].end)
		}
	}
	if len(gaps) >= maxPeriods {
		slices.SortFunc(gaps, func(a, b float64) int { return cmp.Compare(b, a) })
		maxKeptGap = max(maxKeptGap, gaps[maxPeriods-1])
	}

	for i, p := range busy {
		if i == 0 || p.start-busy[i-1].end > maxKeptGap {
			p.position = a.length
			a.periods = append(a.periods, p)
		}
		last := &a.periods[len(a.periods)-1]
		last.end = p.end
		a.length = last.position + last.end - last.start
	}

	return a
}

// position returns the position of a time. A time within an omitted idle gap maps to the position of that gap.
func (a *axis) position(t float64) float64 {
	next := sort.Search(len(a.periods), func(i int) bool { return a.periods[i].start > t })
	p := &a.periods[max(next-1, 0)]
	return p.position + min(t, p.end) - p.start
}
