package jobs

import (
	"slices"
	"time"
)

// A kind is failing once FailingJobs of its jobs have failed in a row, until one completes or none has failed for FailingFor.
const (
	FailingJobs = 20
	FailingFor  = 15 * time.Minute
)

// FailureStreak has a kind's jobs that have failed since the last one completed. Methods return a changed copy.
type FailureStreak struct {
	Jobs   []ID      // the latest, at most FailingJobs
	LastAt time.Time // when the last of Jobs failed
}

// Add records that a job has reached its rank. Only a failure or a completion counts.
func (s FailureStreak) Add(j *Job) FailureStreak {
	switch j.Rank {
	case Completed:
		return FailureStreak{}
	case Failed:
		kept := s.Jobs[max(0, len(s.Jobs)+1-FailingJobs):]
		return FailureStreak{Jobs: append(slices.Clip(kept), j.ID), LastAt: j.DoneAt}
	}
	return s
}

// IsFailing reports whether the kind is failing.
func (s FailureStreak) IsFailing(now time.Time) bool {
	return len(s.Jobs) == FailingJobs && now.Sub(s.LastAt) < FailingFor
}
