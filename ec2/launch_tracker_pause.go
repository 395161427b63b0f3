package ec2

import (
	"fmt"
	"time"
)

// pauseReason is why launches pause. Code decides by the cause, and people read the text.
type pauseReason struct {
	cause pauseCause
	text  string
}

// pauseCause distinguishes the pauses that Fleet has a field for.
type pauseCause int

const (
	causeOther pauseCause = iota
	causeBlocked
	causeFreePlan
	causeUnverified
)

func pausef(format string, args ...any) pauseReason {
	return pauseReason{causeOther, fmt.Sprintf(format, args...)}
}

// launchPause has the reasons for which no launch is tried.
type launchPause struct {
	toggles  uint64 // number of operators' pauses and resumes; odd means paused
	until    time.Time
	why      pauseReason
	throttle time.Duration // latest backoff after a throttled call
	blocked  string        // the reason while Deps.Prepare fails

	throttledSince time.Time // since when EC2 has throttled every launch, or zero
}

// extend pauses launches until a time, unless they already pause for longer.
func (p *launchPause) extend(until time.Time, why pauseReason) {
	if until.After(p.until) {
		p.until, p.why = until, why
	}
}

func (p *launchPause) isByOperator() bool { return p.toggles%2 == 1 }

// readiness returns whether this node can launch.
func (p *launchPause) readiness(hasResigned bool) readiness {
	switch {
	case hasResigned:
		return launchEnded
	case p.blocked != "":
		return launchBlocked
	}
	return launchReady
}

// pauseReason returns why launches pause, or the zero value. It ignores an operator's pause. A follower without a reason
// of its own returns leaderReason. A failing list and throttling usually pass, so they count only after stallTime.
func (t *launchTracker) pauseReason(now time.Time, leads bool, leaderReason pauseReason) pauseReason {
	p, list := &t.pause, &t.inventory.listing
	isThrottled := KindOf(p.why.text) == Throttled
	hasOtherPause := now.Before(p.until) && !isThrottled
	switch {
	case p.blocked != "":
		return pauseReason{causeBlocked, p.blocked}
	case leads && hasLasted(t.cfg, now, list.blindSince):
		return pausef("cannot list the instances since %s: %v", list.blindSince.UTC().Format(time.TimeOnly), list.blindErr)
	case leads && isThrottled && hasLasted(t.cfg, now, p.throttledSince):
		return pausef("EC2 has throttled every launch since %s: %s", p.throttledSince.UTC().Format(time.TimeOnly), p.why.text)
	case !hasOtherPause && leads:
		return pauseReason{}
	case !hasOtherPause:
		return leaderReason
	case p.why.cause != causeOther:
		return p.why
	}
	return pausef("until %s: %s", p.until.UTC().Format(time.TimeOnly), p.why.text)
}
