package queue

import (
	"cmp"

	"workmanager/jobs"
)

// CompareForCancel orders the jobs of one cancel or purge so that it releases none of them from its group: the held
// jobs come first, and otherwise the newer job. Age alone is not enough, because a newer job can hold older ones: a
// parallel job, or one that started while they were delayed or had failed.
//
// The order also matters within a commit, since the peer may apply only its first rows.
func CompareForCancel(a, b jobs.View) int {
	return cmp.Or(jobs.CompareBool(isHeld(&b), isHeld(&a)), b.CreatedAt.Compare(a.CreatedAt))
}

func isHeld(v *jobs.View) bool { return v.Task != nil && v.Task.Phase == jobs.Held }
