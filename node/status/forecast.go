package status

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/queue"
	"workmanager/web/api"
)

// forecastInput is what a forecast needs in addition to the status.
type forecastInput struct {
	hasPrograms bool       // the store has program jobs, in any state
	here, there queue.Flow // of this node, and as reported by the peer
	longestLeft float64
	jobRate     float64 // iterations per second of one job, 0 if unknown
	reported    float64 // iterations per second that the busy workers report
	unreachable time.Duration
}

// Thresholds of the states.
const (
	splitAfter   = 5 * time.Second
	stalledAfter = time.Minute
	holdingShare = 0.02 // of the rate: arrivals and completions count as equal
)

// forecast estimates when the work of the pair will be done, and explains it. It is pure,
// and all views show its texts, so that they cannot disagree.
func forecast(s *api.Status, o forecastInput) api.Forecast {
	f := queueForecast(s, o)
	p := &s.Peer
	if p.Session != "down" || p.Node == "" || o.unreachable < splitAfter {
		return f
	}
	wait := "all jobs of this node are on both disks"
	if p.UnderReplicated > 0 {
		wait = jobs.Plural(p.UnderReplicated, "job") + " may be on this disk only"
		if p.UnderReplicated == 1 {
			wait = "1 job may be on this disk only"
		}
	}
	queue := f.Text + ". " + f.Reason
	f.State = api.ForecastSplit
	f.Text = fmt.Sprintf("%s unreachable for %s: submits are still accepted here, %s", p.Node, formatAge(o.unreachable), wait)
	f.Reason = strings.TrimSpace(queue)
	return f
}

const nothingQueued = "Nothing queued"

// queueForecast is the forecast without the state of the peer.
func queueForecast(s *api.Status, o forecastInput) api.Forecast {
	f := api.Forecast{
		RateCompleted: finiteRate(o.here.Completed + o.there.Completed), RateArriving: finiteRate(o.here.Arriving + o.there.Arriving),
	}
	speed := o.here.Iterations + o.there.Iterations
	over := max(o.here.Over, o.there.Over)
	if over < queue.MinMeasured && o.reported+o.there.Iterations > 0 {
		speed = o.reported + o.there.Iterations // too little is measured yet
	}
	f.RateIterations = finiteRate(speed)
	coming := o.here.Incoming + o.there.Incoming
	open := s.Queued + s.Leased
	queued := jobs.Plural(s.Queued, "job") + " queued"
	if s.Queued == 0 {
		queued = jobs.Plural(s.Leased, "job") + " running"
	}
	rates := fmt.Sprintf("%s/s done, %s/s arriving, %s.", formatRate(f.RateCompleted), formatRate(f.RateArriving), jobs.Plural(s.Workers, "worker"))
	switch {
	case open == 0:
		f.State, f.Text, f.Reason = api.ForecastIdle, nothingQueued, idleReason(s, o.hasPrograms)
		return f
	case s.Workers == 0 && undecided(s):
		f.State, f.Text, f.Reason = api.ForecastStarting, queued+", the scheduler is about to decide", "No worker is connected yet."
		return f
	case s.Workers == 0 && booting(s) > 0:
		f.State = api.ForecastStarting
		f.Text = queued + ", " + jobs.Plural(booting(s), "instance") + " starting" + readyIn(s)
		f.Reason = "No worker is connected yet."
		return f
	case s.Workers == 0 || o.here.Idle >= stalledAfter && o.there.Iterations == 0:
		f.State = api.ForecastStalled
		if s.Workers == 0 {
			f.Text, f.Reason = queued+", and no worker is connected", noWorker(s)
		} else {
			f.Text = fmt.Sprintf("%s, and no progress for %s", queued, formatAge(o.here.Idle))
			f.Reason = jobs.Plural(s.Workers, "worker") + " connected. " + stalledReason(s)
		}
		if s.OldestQueuedAt != nil {
			f.Reason = "The oldest has waited " + formatAge(s.Now.Sub(*s.OldestQueuedAt)) + ". " + f.Reason
		}
		return f
	case !(speed > 0):
		f.State, f.Text, f.Reason = api.ForecastMeasuring, queued+", measuring", "No rate is known yet. "+rates
		return f
	}
	serial := 0.0
	if o.longestLeft > 0 && o.jobRate > 0 {
		serial = o.longestLeft / o.jobRate
	}
	backlogSeconds := max(s.RemainingIterations/speed, serial) // without new arrivals
	net := speed - coming
	grow := f.RateArriving - f.RateCompleted
	switch {
	case s.Queued > 0 && net < -holdingShare*speed:
		f.State = api.ForecastGrowing
		if grow > 0 {
			f.Text = fmt.Sprintf("%s and growing by %s/s", queued, formatRate(grow))
		} else {
			f.Text = fmt.Sprintf("%s and growing by %s iterations/s", queued, formatSI(-net))
		}
		f.Reason = growingReason(s) + rates + " What is here now takes about " + formatEstimate(backlogSeconds) + "."
		return f
	case s.Queued > 0 && net <= holdingShare*speed:
		f.State = api.ForecastHolding
		f.Text = fmt.Sprintf("%s, not shrinking: as much comes in as is done", queued)
		f.Reason = growingReason(s) + rates + " What is here now takes about " + formatEstimate(backlogSeconds) + "."
		return f
	}
	f.State = api.ForecastDraining
	left := s.RemainingIterations / speed
	if s.Queued > 0 { // else new jobs start at once
		left = s.RemainingIterations / net
	}
	reason := rates + " " + formatSI(s.RemainingIterations) + " iterations to go at " + formatSI(speed) + "/s."
	if serial > 1.2*left && serial > 10 {
		reason += " The longest job alone takes " + formatEstimate(serial) + ": a chain is serial, more workers do not shorten it."
	}
	left = max(left, serial)
	f.LeftSeconds = left
	if left < 250*365*86400 {
		at := s.Now.Add(time.Duration(left * float64(time.Second))).UTC().Truncate(time.Second)
		f.DoneAt = &at
	}
	verb := "clear"
	if open == 1 {
		verb = "clears"
	}
	what := jobs.Plural(open, "job")
	if left < 1 {
		f.Text = fmt.Sprintf("%s %s within a second", what, verb)
	} else {
		f.Text = fmt.Sprintf("%s %s in about %s", what, verb, formatEstimate(left))
	}
	f.Reason = reason + drainReason(s, left)
	return f
}

func idleReason(s *api.Status, hasPrograms bool) string {
	if n := len(s.Fleet.Instances); n > 0 {
		return jobs.Plural(n, "instance") + " still there; the scheduler ends those that stay idle."
	}
	if s.Workers == 0 && noFleet(&s.Fleet) && hasPrograms {
		return "No worker for hash jobs is connected."
	}
	if s.Workers == 0 && noFleet(&s.Fleet) {
		return "No worker is connected: a new job would wait. " + noWorker(s)
	}
	if s.Completed+s.Failed+s.Cancelled == 0 && !hasPrograms {
		return "Submit a file to see it work."
	}
	if s.Workers == 0 {
		return "No instance runs: they come with the work."
	}
	return ""
}

func stalledReason(s *api.Status) string {
	if n := len(s.Audit.Quarantined); n > 0 {
		return jobs.Plural(n, "worker") + " quarantined: 'workmanager quarantine ls' says why."
	}
	return "A running job reports no progress, or no worker leases one: see Workers and the node's log."
}

// ---- formats -------------------------------------------------------------

// finiteRate returns x for display and JSON: 0 if it is negative or not finite.
func finiteRate(x float64) float64 {
	if math.IsNaN(x) || math.IsInf(x, 0) || x < 0 {
		return 0
	}
	return x
}

// formatRate formats jobs per second, with one decimal below 100.
func formatRate(x float64) string {
	if x >= 100 {
		return formatSI(math.Round(x))
	}
	if x > 0 && x < 0.05 {
		return "under 0.1"
	}
	return strconv.FormatFloat(math.Round(x*10)/10, 'f', -1, 64)
}

// formatSI formats three significant digits, with a prefix from ten thousand on: 3.21 M.
func formatSI(x float64) string {
	for _, p := range []struct {
		size float64
		unit string
	}{{1e18, "E"}, {1e15, "P"}, {1e12, "T"}, {1e9, "G"}, {1e6, "M"}, {1e3, "k"}} {
		if x >= max(p.size, 1e4) {
			v := x / p.size
			digits := 2
			if v >= 99.95 {
				digits = 0
			} else if v >= 9.995 {
				digits = 1
			}
			return strconv.FormatFloat(v, 'f', digits, 64) + " " + p.unit
		}
	}
	if x >= 100 || x == math.Trunc(x) {
		return jobs.Commas(int64(math.Round(x)))
	}
	return strconv.FormatFloat(x, 'f', 1, 64)
}

// formatEstimate formats seconds to come in two significant digits: 35 min.
func formatEstimate(s float64) string {
	two := func(v float64) string {
		if v >= 100 { // of years only
			e := math.Pow(10, math.Floor(math.Log10(v))-1)
			v = math.Round(v/e) * e
			if v > 1e15 {
				return "over 1,000,000,000,000,000"
			}
			return jobs.Commas(int64(v))
		}
		return strconv.FormatFloat(v, 'g', 2, 64)
	}
	switch {
	case s < 1:
		return "1 s"
	case s < 99.5:
		return two(s) + " s"
	case s < 99.5*60:
		return two(s/60) + " min"
	case s < 48*3600:
		return two(s/3600) + " h"
	case s < 99.5*86400:
		return two(s/86400) + " days"
	case s < 2*365*86400:
		return two(s/86400) + " days"
	}
	return two(s/(365*86400)) + " years"
}

// formatAge formats a time that has passed: 2 min 14 s.
func formatAge(d time.Duration) string {
	s := max(int64(d/time.Second), 0)
	switch {
	case s < 60:
		return fmt.Sprintf("%d s", s)
	case s < 3600:
		return fmt.Sprintf("%d min %d s", s/60, s%60)
	case s < 86400:
		return fmt.Sprintf("%d h %d min", s/3600, s%3600/60)
	}
	return fmt.Sprintf("%s %d h", jobs.Plural(s/86400, "day"), s%86400/3600)
}
