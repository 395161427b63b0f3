package ec2

import (
	"fmt"
	"slices"
	"time"
)

// peerState is what the Scheduler knows of its peer's leadership and decisions. The peer's workers are in the inventory.
type peerState struct {
	isUnreachable bool
	readiness     readiness
	// These four fields are set only if the peer leads.
	pause        pauseReason
	stalledBy    Limit  // see Stall.Limit
	refusal      string // see Stall.Refusal
	nextLaunchAt time.Time

	leaderName string          // the peer's name if this node yields to it, or ""
	leads      bool            // the peer has reported that it leads
	decision   *sharedDecision // see Scheduler.leaderDecision
	recordedAt time.Time       // sharedDecision.At of the last decision that was logged

	leadsWithoutHandlers bool // the peer has --fleet-runs programs
}

// Resign gives up the lead permanently, since this node is about to stop. The scheduler continues as a follower.
func (s *Scheduler) Resign() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasResigned = true
	s.leading, s.leadSince = false, time.Time{}
}

// updateLeadership reports whether this node leads. The leader is the live node that yields to no other, once that has
// been so for Timing.Lead. Two leaders at once are possible; see the package comment.
func (s *Scheduler) updateLeadership(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasResigned {
		return false
	}
	if s.deps.Members == nil {
		s.leading = true
		return true
	}
	m := s.deps.Members()
	if !m.Pair {
		s.leading, s.peer.isUnreachable = true, false
		return true
	}
	others := slices.DeleteFunc(slices.Clone(m.Alive), func(name string) bool { return name == m.Self })
	s.peer.isUnreachable = m.Pair && len(others) == 0
	first := !slices.ContainsFunc(others, func(name string) bool { return s.yieldsTo(name, m.Self) })
	s.peer.leaderName = ""
	switch {
	case !first:
		s.peer.leaderName = others[0]
		s.leadSince = time.Time{}
		s.launches.pause.throttledSince = time.Time{}
	case s.leadSince.IsZero() || now.Before(s.leadSince):
		s.leadSince = now
	}
	s.leading = first && now.Sub(s.leadSince) >= s.cfg.lead()
	return s.leading
}

// yieldsTo reports whether the live node with this name should lead instead of self. A node that can launch goes before
// one that cannot. Otherwise the smaller name goes first.
func (s *Scheduler) yieldsTo(name, self string) bool {
	switch {
	case name == "": // see Members.Alive
		return true
	case s.peer.readiness != "" && s.peer.readiness != s.launches.pause.readiness(s.hasResigned):
		return s.peer.readiness == launchReady
	}
	return name < self
}

func (s *Scheduler) leaderLacksHandlers() bool { return !s.leading && s.peer.leadsWithoutHandlers }

// nextLaunchAt returns when the hourly limit allows the next launch, or zero if that is now or never. Only the
// leader counts launches.
func (s *Scheduler) nextLaunchAt() time.Time {
	if !s.leading {
		return s.peer.nextLaunchAt
	}
	launches, limit := s.launches.counts.lastHour, s.cfg.HourLimit()
	if limit == 0 || len(launches) < limit {
		return time.Time{}
	}
	return launches[len(launches)-limit].Add(time.Hour)
}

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
	s.recordDecision(Entry{At: now, Want: d.Want, Have: d.Have, Held: d.Held, Why: why, Times: 1, Last: now})
}

// recordNotLeading logs why this node does not act, unless it has the leader's decision to show.
func (s *Scheduler) recordNotLeading(now time.Time) {
	s.mu.Lock()
	d := Decision{At: now, Want: s.lastDecision.Want, Have: s.lastDecision.Have}
	switch name := s.peer.leaderName; {
	case s.leaderDecision() != nil:
	case s.hasResigned:
		d.Why = "no decision: this node is stopping"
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
