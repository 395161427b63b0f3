package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/node/fleet"
	"workmanager/web/api"
)

// ---- the fleet in forecasts and explanations ---------------------------------

// booting returns how many instances are starting.
func booting(s *api.Status) (n int) {
	for _, i := range s.Fleet.Instances {
		if i.State == "pending" || i.State == "booting" {
			n++
		}
	}
	return n
}

// readyIn says when the first starting instance should be ready, or how long all of them
// have been silent if that is overdue.
func readyIn(s *api.Status) string {
	boot := time.Duration(s.Fleet.BootSeconds * float64(time.Second))
	if boot <= 0 {
		return ""
	}
	var left, silent time.Duration
	for _, i := range s.Fleet.Instances {
		if i.State != "pending" && i.State != "booting" {
			continue
		}
		since := time.Duration(0) // unknown
		if i.LaunchedAt != nil {
			since = max(0, s.Now.Sub(*i.LaunchedAt))
		}
		if since < boot && (left == 0 || boot-since < left) {
			left = boot - since
		}
		silent = max(silent, since)
	}
	if left > 0 {
		return ", ready in about " + formatEstimate(left.Seconds())
	}
	return ", nothing heard since the launch " + formatAge(silent) + " ago"
}

// noFleet reports whether this node launches no instances.
func noFleet(f *api.FleetStatus) bool { return f.Kind == fleet.None || f.Kind == "" }

// undecided reports whether the scheduler has yet to see the queued work.
func undecided(s *api.Status) bool {
	f := &s.Fleet
	if noFleet(f) || f.Paused != "" || s.OldestQueuedAt == nil || s.Now.Sub(*s.OldestQueuedAt) > stalledAfter {
		return false
	}
	return len(f.Decisions) == 0 || f.Decisions[0].LastAt.Before(*s.OldestQueuedAt)
}

// noWorker says why no worker comes, and what to do.
func noWorker(s *api.Status) string {
	f := &s.Fleet
	switch {
	case noFleet(f):
		return "Start one: workmanager worker --node URL on any machine, or this node with --workers 1."
	case f.Paused != "":
		return pausedReason(f)
	case f.Max == 0:
		return "The fleet may have no instance: raise its maximum."
	case len(f.Decisions) == 0:
		return "The scheduler has not decided yet."
	}
	d := f.Decisions[0]
	if d.Why == "" { // redacted for clients
		return noLaunchReason(f)
	}
	reason := fmt.Sprintf("The scheduler, %s ago: %s.", formatAge(s.Now.Sub(d.LastAt)), d.Why)
	if n := len(d.Outcome); n > 0 {
		reason += " " + d.Outcome[n-1] + "."
	}
	if advice := advice(d.Held); advice != "" {
		reason += " " + advice
	}
	return reason
}

// pausedReason says why the fleet launches nothing, and what to do.
func pausedReason(f *api.FleetStatus) string {
	if f.PauseAsked {
		return "The fleet launches nothing: " + f.Paused + ". " + advice(string(ec2.HeldOperator))
	}
	return "The fleet launches nothing: " + f.Paused + "."
}

// advice says what to do about a limit, "" if there is none.
func advice(held string) string {
	_, do := fleet.Limit(held)
	return do
}

// redactFleet returns the fleet for clients: its size and its limit, without the messages
// of its scheduler and cloud.
func redactFleet(f api.FleetStatus) api.FleetStatus {
	t := f.Totals()
	t.Instances, t.Decisions = f.Instances, slices.Clone(f.Decisions) // only counted
	for i := range t.Decisions {
		d := &t.Decisions[i]
		d.Why, d.Actions, d.Outcome = "", nil, nil
	}
	return t
}

// noLaunchReason says why no worker comes, without the scheduler's messages.
func noLaunchReason(f *api.FleetStatus) string {
	if why := limitReason(f); why != "" {
		return strings.TrimSpace(why)
	}
	return "The scheduler has not launched any yet."
}

// limitReason says which limit keeps the fleet from growing, and what to do, "" if none
// does.
func limitReason(f *api.FleetStatus) string {
	if len(f.Decisions) == 0 {
		return ""
	}
	by, do := fleet.Limit(f.Decisions[0].Held)
	if by == "" {
		return ""
	}
	return "The fleet is held at " + jobs.Plural(f.Have, "worker") + " by " + by + ". " + do + " "
}

func growingReason(s *api.Status) string {
	f := &s.Fleet
	switch n := booting(s); {
	case noFleet(f):
		return "More workers are needed. "
	case n > 0:
		return jobs.Plural(n, "instance") + " starting" + readyIn(s) + ". "
	case f.Paused != "":
		return pausedReason(f) + " "
	case f.Max > 0 && f.Have >= f.Max:
		return fmt.Sprintf("The fleet is at its maximum of %d: raise it or wait. ", f.Max)
	}
	return limitReason(f)
}

func drainReason(s *api.Status, left float64) string {
	f := &s.Fleet
	switch n := booting(s); {
	case noFleet(f):
		return ""
	case n > 0:
		return " " + jobs.Plural(n, "instance") + " starting" + readyIn(s) + "."
	case f.Paused != "":
		return " " + pausedReason(f)
	case f.DrainSeconds > 0 && left <= f.DrainSeconds:
		return " The target is under " + formatEstimate(f.DrainSeconds) + ", so no more workers."
	case f.Max > 0 && f.Have >= f.Max:
		return fmt.Sprintf(" The fleet is at its maximum of %d.", f.Max)
	}
	return ""
}

// fleetReason says what the fleet does about a queued job of a registered program, "" if there
// is nothing to say. With served, a worker that can do it is there.
func fleetReason(s *api.Status, unfit string, served bool) string {
	const start = "start 'workmanager worker --registered' with a worker's token on a machine that can run it."
	f := &s.Fleet
	switch {
	case served && (noFleet(f) || unfit != ""):
		return ""
	case noFleet(f):
		return "This node has no fleet: " + start
	case unfit != "":
		return "The fleet launches nothing for it: " + unfit + ". An operator can change the fleet's settings, or " + start
	case served || booting(s) > 0:
		return strings.TrimSpace(growingReason(s))
	}
	return noWorker(s)
}
