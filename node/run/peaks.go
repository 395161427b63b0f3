package run

import "workmanager/jobs"

// Peak is the last attempt of a job that holds a record of the run.
type Peak struct {
	Input   string  `json:"input"`
	ID      jobs.ID `json:"id"`
	Seconds float64 `json:"seconds"`
	jobs.Usage
}

// recordPeaks enters the last attempt of a job into the summary, if it is the slowest or the largest so far.
func (e *engine) recordPeaks(j *job, seconds float64, u jobs.Usage) {
	p := Peak{Input: j.name, ID: j.status.ID, Seconds: seconds, Usage: u}
	e.updateSummary(func(sum *Summary) {
		if seconds > sum.Slowest.Seconds {
			sum.Slowest = p
		}
		if u.MaxRSSBytes > sum.Largest.MaxRSSBytes {
			sum.Largest = p
		}
	})
}
