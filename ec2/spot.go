package ec2

import "time"

// spotState records whether the last launch fell back to on demand because the account cannot have Spot instances.
// It is saved and shared, since the worker may outlast the leader that launched it.
type spotState struct {
	Changes uint64 `json:"n"`              // the larger of the two nodes' values wins
	Refusal string `json:"code,omitempty"` // EC2's error code, or ""
}

func (s *spotState) set(refusal string) {
	if refusal != s.Refusal {
		*s = spotState{Changes: s.Changes + 1, Refusal: refusal}
	}
}

func (s *spotState) merge(other spotState) {
	if other.Changes > s.Changes {
		*s = other
	}
}

// spotRefusal returns the error code that rules out Spot for an offer that has just launched on demand, or "". A policy
// against Spot has no code of its own: it shows only in that the same launch succeeds on demand. A shortage does not count.
func (l *ledger) spotRefusal(now time.Time, launched Offer) string {
	if launched.Spot {
		return ""
	}

	spot := launched
	spot.Spot = true
	if c := l.cooldowns[poolOf(spot)]; c.isExcluded && l.isCoolingDown(now, spot) {
		return c.why
	}
	if q := l.quotaLimits[quotaKeyOf(spot)]; q.n == 0 && now.Before(q.until) {
		return q.why
	}
	return ""
}
