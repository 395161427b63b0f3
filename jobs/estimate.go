package jobs

import (
	"math"
	"time"
)

// overdueMargin keeps the jitter of short jobs from counting as overdue.
const overdueMargin = 5 * time.Second

// IsOverdue reports whether an attempt has run for so much longer than the mean duration, in seconds, that
// the mean no longer predicts its end. A mean of 0 is unknown.
func IsOverdue(age time.Duration, meanSeconds float64) bool {
	return meanSeconds > 0 && (age-overdueMargin).Seconds() > 2*meanSeconds
}

// Slots returns the mean number of running jobs that the limit allows if each takes the given seconds.
// It is infinite for a nil limit.
func (l *KindLimit) Slots(seconds float64) float64 {
	slots := math.Inf(1)
	if l == nil {
		return slots
	}
	if l.Concurrency > 0 {
		slots = float64(l.Concurrency)
	}
	if l.Rate.Count > 0 {
		slots = min(slots, float64(l.Rate.Count)*seconds/l.Rate.Per.Seconds())
	}
	return slots
}

// MinSeconds returns how long the limit needs, at its steady pace, to start a number of jobs and to do an
// amount of work, which is the sum of the jobs' durations in seconds. It is 0 for a nil limit.
func (l *KindLimit) MinSeconds(starts int64, work float64) (seconds float64) {
	if l == nil {
		return 0
	}
	if l.Concurrency > 0 {
		seconds = work / float64(l.Concurrency)
	}
	if l.Rate.Count > 0 {
		seconds = max(seconds, float64(starts)*l.Rate.Per.Seconds()/float64(l.Rate.Count))
	}
	return seconds
}
