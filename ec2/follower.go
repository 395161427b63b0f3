package ec2

import (
	"fmt"
	"time"
)

// maxWhyLength bounds the characters of sharedDecision.Why.
const maxWhyLength = 1000

// sharedDecision is the leader's last decision, which the follower shows in place of its own.
type sharedDecision struct {
	At   time.Time     `json:"at"` // by the leader's clock; only identifies the decision
	Want int           `json:"want"`
	Have int           `json:"have"`
	Held Limit         `json:"held,omitempty"`
	Why  string        `json:"why"`
	Boot time.Duration `json:"boot"`
}

// shareDecision returns the last decision if this node made it as the leader, or nil. s.mu must be held.
func (s *Scheduler) shareDecision() *sharedDecision {
	n := len(s.decisions)
	if n == 0 || !s.decisions[n-1].Leader {
		return nil
	}
	e := &s.decisions[n-1]
	return &sharedDecision{At: e.Last, Want: e.Want, Have: e.Have, Held: e.Held, Why: fmt.Sprintf("%.*s", maxWhyLength, e.Why), Boot: s.estimates.boot}
}

// leaderDecision returns the last decision of the peer that this node follows, or nil. s.mu must be held.
func (s *Scheduler) leaderDecision() *sharedDecision {
	if s.peer.leaderName == "" {
		return nil
	}
	return s.peer.decision
}

// recordLeaderDecision logs the leader's decision, if it is new.
func (s *Scheduler) recordLeaderDecision(now time.Time) {
	s.mu.Lock()
	d := s.leaderDecision()
	if d == nil || d.At.Equal(s.peer.recordedAt) {
		s.mu.Unlock()
		return
	}
	s.peer.recordedAt = d.At
	why := fmt.Sprintf("%s (decided by node %s)", d.Why, s.peer.leaderName)
	s.mu.Unlock()
	s.recordDecision(Entry{Decision: Decision{At: now, Want: d.Want, Have: d.Have, Held: d.Held, Why: why}, Times: 1, Last: now})
}

// recordNotLeading logs why this node does not act, unless it has the leader's decision to show.
func (s *Scheduler) recordNotLeading(now time.Time) {
	s.mu.Lock()
	d := Decision{At: now, Want: s.lastDecision.Want, Have: s.lastDecision.Have}
	switch name := s.peer.leaderName; {
	case s.leaderDecision() != nil:
	case !s.leadSince.IsZero():
		left := max(s.cfg.lead()-now.Sub(s.leadSince), s.cfg.interval())
		d.Why = fmt.Sprintf("no change: this node starts to scale the fleet in about %s", seconds(left))
	case name == "":
		d.Why = "no decision: another node has this node's name"
	case s.peer.leads:
		d.Held = s.lastDecision.Held
		d.Why = fmt.Sprintf("node %s scales the fleet; run 'workmanager fleet explain' there", name)
	default:
		d.Why = fmt.Sprintf("no change: node %s starts to scale the fleet shortly", name)
	}
	s.mu.Unlock()
	if d.Why != "" {
		s.recordDecision(Entry{Decision: d, Times: 1, Last: now})
	}
}
