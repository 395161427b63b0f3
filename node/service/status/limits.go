package status

import (
	"context"
	"fmt"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
)

// DescribeLimit formats a limit: "4 at once and 100/1m". It returns "" for nil.
func DescribeLimit(l *api.KindLimit) string {
	if l == nil {
		return ""
	}
	var parts []string
	if l.Concurrency > 0 {
		parts = append(parts, jobs.Commas(int64(l.Concurrency))+" at once")
	}
	if l.PerLabel > 0 {
		parts = append(parts, jobs.Commas(int64(l.PerLabel))+" per label")
	}
	if l.Rate != "" {
		parts = append(parts, l.Rate)
	}
	return strings.Join(parts, " and ")
}

// limitUsage is a limit and the combined load of all the kinds that share it.
type limitUsage struct {
	*jobs.KindLimit
	due, leased int64
	seconds     float64 // the estimated total duration of the due and leased jobs
	slots       int64   // a lower bound on the jobs that the workers can run at once
}

// sumByLimit returns the use of each limit, by the kind that the limit is set on.
func sumByLimit(counts []jobs.KindCount) map[string]*limitUsage {
	all := map[string]*limitUsage{}
	for _, c := range counts {
		if c.Limit == nil {
			continue
		}
		if all[c.Limit.Kind] == nil {
			all[c.Limit.Kind] = &limitUsage{KindLimit: c.Limit}
		}
		all[c.Limit.Kind].add(c.Queued-c.Delayed-c.Unserved, c.Leased, c.Workers, c.Seconds)
	}
	return all
}

func (u *limitUsage) add(due, leased int64, workers int, secondsEach float64) {
	u.due += due
	u.leased += leased
	u.seconds += float64(due+leased) * secondsEach
	u.slots = max(u.slots, int64(workers), u.leased)
}

// limitUsage returns the use of the limit that covers a kind, or nil if there is none.
func (r *Reader) limitUsage(ctx context.Context, kind string, st *api.Status) (*limitUsage, error) {
	limits, err := r.store.Registry.Limits(ctx)
	limit := limits.Of(kind)
	if limit == nil {
		return nil, err
	}
	u := &limitUsage{KindLimit: limit}
	for _, k := range st.Kinds {
		if limits.Of(k.Kind) == limit {
			u.add(k.Due()-k.Unserved, k.Leased, k.Workers, k.RunSeconds)
		}
	}
	return u, nil
}

// isFull reports whether as many jobs are running as the limit allows.
func (u *limitUsage) isFull() bool {
	return u.Concurrency > 0 && u.leased >= int64(u.Concurrency)
}

// isBottleneck reports whether the workers could run more jobs than the limit allows.
func (u *limitUsage) isBottleneck() bool {
	if u.due == 0 || u.slots == 0 {
		return false
	}
	return u.Slots(u.seconds/float64(u.due+u.leased)) <= float64(u.slots)
}

// apply adjusts the status of a kind for the limit. If overdue jobs fill the limit, they are the real problem, so the
// kind is not marked AtLimit.
func (u *limitUsage) apply(k *api.KindStatus) {
	k.AtLimit = k.Due() > k.Unserved+k.Blocked && u.isBottleneck() && !isBlockedByOverdue(k)
	if k.LeftSecs > 0 && u.due > 0 {
		k.LeftSecs = max(k.LeftSecs, u.MinSeconds(u.due, u.seconds))
	}
}

// explain fills in e for a job that waits for the limit. ahead is the number of jobs queued before it, and secondsEach
// is the duration of one job.
func (u *limitUsage) explain(e *api.Explanation, ahead int, secondsEach float64) {
	switch {
	case u.isFull():
		e.Text = fmt.Sprintf("Waiting: %d of %d allowed %s jobs are running.", u.leased, u.Concurrency, u.Kind)
	case u.Rate.Count > 0:
		e.Text = fmt.Sprintf("Waiting: %s jobs may start at a rate of %s.", u.Kind, u.Rate)
	default: // the limit is briefly not full: one job has ended, and the next has not started
		e.Text = fmt.Sprintf("Waiting: at most %d %s jobs may run at once.", u.Concurrency, u.Kind)
	}
	e.WaitSeconds = u.MinSeconds(int64(ahead), float64(ahead)*secondsEach)
	addLimitAdvice(e, u.Kind)
}

func addLimitAdvice(e *api.Explanation, kind string) {
	addReason(e, "More workers would not help. An operator can change the limit with 'workmanager queue limit --kind %s'.", kind)
}
