package jobs

import (
	"slices"
	"time"
)

// SelectCauses returns up to limit causes of failures, in their given order, which is by falling frequency. Half of
// them, rounded up, are the most frequent. The rest are those that began last, so that old failures hide no new cause.
func SelectCauses[C any](causes []C, limit int, firstAt func(C) time.Time) []C {
	if len(causes) <= limit {
		return causes
	}

	order := make([]int, len(causes))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order[(limit+1)/2:], func(i, k int) int { return firstAt(causes[k]).Compare(firstAt(causes[i])) })
	slices.Sort(order[:limit])

	selected := make([]C, limit)
	for i := range selected {
		selected[i] = causes[order[i]]
	}
	return selected
}
