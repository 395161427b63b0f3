package sync

import (
	"time"

	"workmanager/jobs"
)

// A lag below minLag counts as none. One above maxLag counts as maxLag, so that lasting overload stops no timer.
const (
	minLag = 2 * time.Second
	maxLag = 45 * time.Second
)

// Lag returns how long ago this node last read the peer's feed to its end. The node may lack the peer's changes
// since then, so a timer that such a change could cancel must run that much late. Parked rows count as read.
//
// The result is at most 45 s. It is zero below 2 s, and at a node that is alone or has no peer.
func (co *core) Lag() time.Duration {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.boundLag(now, now.Sub(co.state.readToEndAt))
}

// MutualLag is like Lag, but returns the larger of this node's lag and the peer's lag in this node's feed.
func (co *core) MutualLag() time.Duration {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	peerLag := co.headHistory.age(now, co.state.peerReadTo)
	return co.boundLag(now, max(now.Sub(co.state.readToEndAt), peerLag))
}

// boundLag returns how much of a measured lag counts; mu is held.
func (co *core) boundLag(now time.Time, lag time.Duration) time.Duration {
	if lag < minLag || !co.pair.Paired() || co.nodeState(now) == StateAlone {
		return 0
	}
	return min(lag, maxLag)
}

// recordReadToEnd records that this node has all changes that the peer made before t.
func (s *state) recordReadToEnd(now, t time.Time) {
	isClockSetBack := now.Before(s.readToEndAt)
	if t.After(s.readToEndAt) || isClockSetBack {
		s.readToEndAt = t
	}
}

// isAtEnd reports whether the chunk that led to c ended the feed. Only then does the reader have every change up to
// c.At: a row that changes again moves up the feed, possibly past a cursor in the middle.
func isAtEnd(c jobs.Cursor) bool { return c.At == c.SeenHead && !c.Refilling() }
