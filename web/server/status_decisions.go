package server

import (
	"context"
	"net/http"
	"time"

	"workmanager/web/api"
	"workmanager/web/server/auth"
)

// decisionTracker tracks which of the fleet scheduler's scaling decisions an event stream has sent.
type decisionTracker struct {
	fleet       Fleet
	lastAt      time.Time // time of the newest decision sent
	lastRepeats int       // that decision's repeat count when it was sent
}

// newDecisionTracker returns the tracker for a new stream, or nil if there is no fleet or the caller is not an
// operator. Like GET /v1/fleet, decisions are for operators only.
func newDecisionTracker(fleet Fleet, r *http.Request) *decisionTracker {
	if c, isAuthenticated := auth.CallerOf(r.Context()); fleet == nil || isAuthenticated && c.Role != auth.Operator {
		return nil
	}
	return &decisionTracker{fleet: fleet}
}

// wait returns a channel that is closed at the next decision.
func (d *decisionTracker) wait() <-chan struct{} { return d.fleet.Decided() }

// unsentEvents returns the events of the decisions not sent so far, the oldest first. A slow
// viewer misses those that the scheduler has dropped.
func (d *decisionTracker) unsentEvents(ctx context.Context) (out []byte) {
	f, err := d.fleet.Fleet(ctx)
	if err != nil {
		return nil // the next decision tries again
	}
	for i := len(f.Decisions) - 1; i >= 0; i-- {
		x := &f.Decisions[i]
		if x.At.Before(d.lastAt) || x.At.Equal(d.lastAt) && x.Times == d.lastRepeats {
			continue
		}
		d.lastAt, d.lastRepeats = x.At, x.Times
		out = append(out, encodeEvent(api.EventDecision, x)...)
	}
	return out
}
