package store

import "time"

// Estimate predicts when a set of program jobs will have finished. The status, the kinds and the runs all use it.
type Estimate struct {
	MeanSeconds float64 // the mean duration of a job; 0 if unknown
	Overdue     int64   // the number of overdue attempts that were added

	done    float64 // the seconds of work that the running attempts have done
	longest float64 // the longest time left of one running attempt, in seconds
}

// maxDone is the largest part of the mean duration that counts as done while an attempt is still running.
const maxDone = 0.95

// Add adds a running attempt. An overdue one is assumed to need as much time again as it has already run.
func (e *Estimate) Add(a RunningAttempt, now time.Time) {
	age := max(now.Sub(a.Since).Seconds(), 0)
	done := min(age, maxDone*e.MeanSeconds)
	e.done += done
	e.longest = max(e.longest, e.MeanSeconds-done, a.ProjectedSeconds(now, e.MeanSeconds))
	if a.IsOverdue(now, e.MeanSeconds) {
		e.Overdue++
		e.longest = max(e.longest, age)
	}
}

// SecondsLeft returns the time until the due and leased jobs have finished, or 0 if that is unknown. It ignores limits.
// The concurrency is the number of leases or of workers, whichever is larger, since a worker may be between two jobs.
func (e *Estimate) SecondsLeft(due, leased int64, workers int) float64 {
	slots := min(max(leased, int64(workers)), due+leased)
	if slots == 0 || e.Overdue > 0 && due == 0 {
		return 0
	}
	work := e.MeanSeconds*float64(due+leased) - e.done
	return max(work/float64(slots), e.longest)
}
