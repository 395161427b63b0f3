package status

import (
	"slices"
	"time"
)

const (
	day = 24 * time.Hour

	// Growth is a burst unless it recurs in sustainedHours of a day, or on sustainedDays of a week.
	sustainedHours = 6
	sustainedDays  = 3
	// maxSizes covers the last day and the same day of the week before.
	maxSizes = 8*24 + 1
)

// sizes has the used bytes of the database at intervals of an hour, newest first.
type sizes []int64

// add returns a copy of s with a new sample.
func (s sizes) add(used int64) sizes {
	return append(sizes{used}, s[:min(len(s), maxSizes-1)]...)
}

// growth estimates the net growth in bytes per day. The low estimate takes hours without a sample as idle, and
// averages over the week. The high estimate assumes a busy day.
func (s sizes) growth() (low, high float64) {
	today, busyHour := trimBursts(s.changes(0, 1, 24), sustainedHours)
	yesterday, _ := trimBursts(s.changes(24, 1, 24), sustainedHours)
	weekAgo, _ := trimBursts(s.changes(7*24, 1, 24), sustainedHours)
	days := s.changes(0, 24, 7)
	week, busyDay := trimBursts(days, sustainedDays)
	mean := week / float64(max(len(days), 1))

	low = max(0, mean, min(today, mean+today-weekAgo))
	high = max(low, today, busyDay)
	if today > 1.25*max(yesterday, busyDay) { // the load is new, and may last all day
		high = max(high, 24*busyHour)
	}
	return low, high
}

// changes returns the growth in up to n periods of step hours, going back from the sample s[first].
func (s sizes) changes(first, step, n int) []float64 {
	var out []float64
	for i := first; i+step < len(s) && len(out) < n; i += step {
		out = append(out, float64(s[i]-s[i+step]))
	}
	return out
}

// trimBursts returns the sum of changes, each capped at the nth largest, and that cap.
func trimBursts(changes []float64, n int) (sum, limit float64) {
	if len(changes) < n {
		return 0, 0
	}
	limit = max(slices.Sorted(slices.Values(changes))[len(changes)-n], 0)
	for _, c := range changes {
		sum += min(c, limit)
	}
	return sum, limit
}
