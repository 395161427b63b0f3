// Package timeline lays out the attempts of a run as bars. An attempt is one execution of a job. A Layout
// gives each attempt a lane, usually the slot of a host, and a place on a time axis without long idle
// times. Layout.View reduces any number of attempts to a bounded number of bars.
package timeline

import (
	"cmp"
	"math"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// State is the state of an attempt.
type State uint8

// The states.
const (
	Completed State = iota
	Running
	Lost // the lease expired or was revoked, so the end of the program is unknown
	Failed
	numStates
)

var stateNames = [numStates]string{api.AttemptCompleted, api.AttemptRunning, api.AttemptLost, api.AttemptFailed}

// Attempt is one execution of a job. A running attempt lasts until now.
type Attempt struct {
	Job          jobs.ID
	Name         string
	State        State
	HasJobFailed bool
	jobs.Try
}

// AttemptsOf returns the finished attempts of a job.
func AttemptsOf(id jobs.ID, rank jobs.Rank, t *jobs.Task) []Attempt {
	attempts := make([]Attempt, len(t.Tries))
	for i, try := range t.Tries {
		attempts[i] = Attempt{Job: id, Name: t.Name, HasJobFailed: rank == jobs.Failed, Try: try}
		if try.Lost {
			attempts[i].State = Lost
		} else if try.Error != "" {
			attempts[i].State = Failed
		}
	}
	return attempts
}

// Layout is the attempts of a run with their lanes and positions. It is safe for concurrent use.
type Layout struct {
	items   []item // sorted by start
	axis    axis
	hosts   []api.TimelineHost
	counts  [numStates]int
	slowest []*item
	// failures has the last unsuccessful attempt of each job.
	failures []*item
}

// item is an attempt with its lane and position.
type item struct {
	*Attempt
	start, end float64 // seconds on the axis; until New has built the axis, seconds since an arbitrary origin
	host, lane int
}

// slowestCount is the length of api.Timeline.Slowest.
const slowestCount = 10

// New lays out attempts, which must not change afterwards.
func New(attempts []*Attempt) *Layout {
	l := &Layout{items: make([]item, 0, len(attempts))}
	var origin time.Time
	for _, a := range attempts {
		if a.At.IsZero() { // the start is unknown: the report arrived after the lease had ended
			continue
		}
		if origin.IsZero() {
			origin = a.At
		}
		start := a.At.Sub(origin).Seconds()
		l.items = append(l.items, item{Attempt: a, start: start, end: start + a.Secs})
		l.counts[a.State]++
	}
	slices.SortFunc(l.items, func(a, b item) int {
		if a.start != b.start {
			return cmp.Compare(a.start, b.start)
		}
		return slices.Compare(a.Job[:], b.Job[:])
	})
	l.hosts = assignLanes(l.items)
	l.axis = newAxis(l.items)
	for i := range l.items {
		it := &l.items[i]
		it.start, it.end = l.axis.position(it.start), l.axis.position(it.end)
	}
	l.listSlowest()
	l.listFailures()
	return l
}

// listSlowest finds the jobs with the longest attempts.
func (l *Layout) listSlowest() {
	for i := range l.items {
		it := &l.items[i]
		if it.State == Lost || len(l.slowest) == slowestCount && it.Secs <= l.slowest[slowestCount-1].Secs {
			continue
		}
		if at := slices.IndexFunc(l.slowest, func(other *item) bool { return other.Job == it.Job }); at < 0 {
			l.slowest = append(l.slowest, it)
		} else if it.Secs > l.slowest[at].Secs {
			l.slowest[at] = it
		}
		slices.SortStableFunc(l.slowest, longestFirst)
		l.slowest = l.slowest[:min(len(l.slowest), slowestCount)]
	}
}

func longestFirst(a, b *item) int { return cmp.Compare(b.Secs, a.Secs) }

func (l *Layout) listFailures() {
	isListed := map[jobs.ID]bool{}
	for i := range slices.Backward(l.items) {
		if it := &l.items[i]; it.State >= Lost && !isListed[it.Job] {
			isListed[it.Job], l.failures = true, append(l.failures, it)
		}
	}
	slices.SortFunc(l.failures, func(a, b *item) int {
		return cmp.Or(jobs.CompareBool(b.HasJobFailed, a.HasJobFailed), cmp.Compare(b.State, a.State), cmp.Compare(a.start, b.start), slices.Compare(a.Job[:], b.Job[:]))
	})
}

// View returns the timeline with the bars that q selects.
func (l *Layout) View(q api.TimelineQuery) api.Timeline {
	failures := l.failures[:min(len(l.failures), cmp.Or(q.Failures, api.DefaultTimelineFailures))]
	t := api.Timeline{
		Seconds: round(l.axis.length), Periods: []api.TimelinePeriod{}, Hosts: l.hosts,
		Attempts: api.AttemptCounts{Completed: l.counts[Completed], Running: l.counts[Running], Failed: l.counts[Failed], Lost: l.counts[Lost]},
		Bars:     l.bars(q), Slowest: barsOf(l.slowest), Failures: barsOf(failures), MoreFailures: len(l.failures) - len(failures),
	}
	for _, p := range l.axis.periods {
		t.Periods = append(t.Periods, api.TimelinePeriod{Start: round(p.position), At: p.at.UTC()})
	}
	return t
}

func barsOf(items []*item) []api.TimelineBar {
	bars := make([]api.TimelineBar, len(items))
	for i, it := range items {
		bars[i] = it.bar()
	}
	return bars
}

func (it *item) bar() api.TimelineBar {
	return api.TimelineBar{
		Host: it.host, Lane: it.lane, Start: round(it.start), End: round(it.end), State: stateNames[it.State],
		ID: it.Job.String(), Name: it.Name, Seconds: round(it.Secs), CPUSeconds: round(it.CPUSeconds), MaxRSSBytes: it.MaxRSSBytes,
		Error: it.Error, Retried: it.State >= Lost && !it.HasJobFailed,
	}
}

// round rounds to four decimals, which keeps the JSON short.
func round(v float64) float64 { return math.Round(v*1e4) / 1e4 }
