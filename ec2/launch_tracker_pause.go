package ec2

import (
	"fmt"
	"time"
)

// launchPause has the reasons for which no launch is tried.
type launchPause struct {
	toggles  uint64 // number of operators' pauses and resumes; odd means paused
	until    time.Time
	why      string
	throttle time.Duration // latest backoff after a throttled call
	blocked  string        // the reason while Deps.Prepare fails

	throttledSince time.Time // since when EC2 has throttled every launch, or zero
}

// extend pauses launches until a time, unless they already pause for longer.
func (p *launchPause) extend(until time.Time, why string) {
	if until.After(p.until) {
		p.until, p.why = until, why
	}
}

func (p *launchPause) isByOperator() bool { return p.toggles%2 == 1 }

func (p *launchPause) readiness() readiness {
	if p.blocked != "" {
		return launchBlocked
	}
	return launchReady
}

// pauseReason returns why launches pause, or "". It ignores an operator's pause. A follower without a reason of its own
// returns leaderReason. A failing list and throttling usually pass, so they count only after stallTime.
func (t *launchTracker) pauseReason(now time.Time, leads bool, leaderReason string) string {
	isThrottled := KindOf(t.pause.why) == Throttled
	hasOtherPause := now.Before(t.pause.until) && !isThrottled
	switch {
	case t.pause.blocked != "":
		return t.pause.blocked
	case leads && hasLasted(t.cfg, now, t.inventory.listing.blindSince):
		return fmt.Sprintf("cannot list the instances since %s: %v", t.inventory.listing.blindSince.UTC().Format(time.TimeOnly), t.inventory.listing.blindErr)
	case leads && isThrottled && hasLasted(t.cfg, now, t.pause.throttledSince):
		return fmt.Sprintf("EC2 has throttled every launch since %s: %s", t.pause.throttledSince.UTC().Format(time.TimeOnly), t.pause.why)
	case !hasOtherPause && leads:
		return ""
	case !hasOtherPause:
		return leaderReason
	case t.pause.why == freePlanPause || t.pause.why == unverifiedPause:
		return t.pause.why
	}
	return fmt.Sprintf("until %s: %s", t.pause.until.UTC().Format(time.TimeOnly), t.pause.why)
}
