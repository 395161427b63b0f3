package sync

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// Twins are two running nodes with the same name, for example because a copy of a data directory was
// started. Only the boot IDs, which are random per process start, differ. The peer, the other node of the
// pair, follows (replicates) one boot. While that boot sends, the peer rejects the other twin, which then
// stops accepting jobs, because the jobs would never be replicated. A restarted node is rejected only
// briefly, since the previous boot sends nothing.

const (
	// twinConfirmTime is how long both boots must be active to rule out a restart.
	twinConfirmTime = time.Second
	// twinCheckTimeout is how long new jobs wait for the outcome of the twin check.
	twinCheckTimeout = 5 * time.Second
	maxTwins         = 64
	// discoveryTimeout is how long the peer may take to discover a joining node.
	discoveryTimeout = 5 * time.Second
)

// twins tracks twins of the peer and of this node, guarded by Engine.mu.
type twins struct {
	// Twins of the peer.
	lastActive    time.Time             // of the last message from the followed boot
	rejectedSince map[jobs.ID]time.Time // by boot
	confirmed     map[jobs.ID]bool      // boots that are rejected permanently
	movedTo       *gossip.Member        // a new boot that gossip reported while the followed boot was active
	unknownSince  time.Time             // when the peer began to reject this node as unknown

	// Twins of this node.
	peerResponded bool          // the first request to the peer has succeeded or failed
	undecided     chan struct{} // closed when the twin check ends; nil if none is in progress
	excludedFor   string        // why this node is excluded from the pair, or ""
	excluded      chan struct{} // closed when excludedFor is set
}

func (t *twins) init(hasPeer bool) {
	t.rejectedSince, t.confirmed, t.excluded = map[jobs.ID]time.Time{}, map[jobs.ID]bool{}, make(chan struct{})
	if hasPeer {
		t.undecided = make(chan struct{})
	}
}

// isOtherBootActive reports whether this node follows a boot of the peer other than boot, with an open
// connection (state.lost is zero) and a message within the duration silentSync; mu is held.
func (e *Engine) isOtherBootActive(boot jobs.ID, now time.Time) bool {
	known := e.peer.hello.Boot
	return known != (jobs.ID{}) && known != boot && e.state.lost.IsZero() && now.Sub(e.twins.lastActive) < silentSync
}

// rejectTwin rejects a node that has the peer's name while the peer is active.
func (e *Engine) rejectTwin(id wire.Identity) *wire.Refusal {
	now := e.now()
	e.mu.Lock()
	t := &e.twins
	first, refused := t.rejectedSince[id.Boot]
	isActive := id.Node == e.peer.hello.Node && e.isOtherBootActive(id.Boot, now)
	switch {
	case !isActive && !t.confirmed[id.Boot]:
		delete(t.rejectedSince, id.Boot)
		e.mu.Unlock()
		return nil
	case !refused:
		if len(t.rejectedSince) >= maxTwins { // the nodes rejected so far stop by themselves
			clear(t.rejectedSince)
			clear(t.confirmed)
		}
		t.rejectedSince[id.Boot] = now
	case isActive && now.Sub(first) >= twinConfirmTime:
		t.confirmed[id.Boot] = true
	}
	isConfirmed, api := t.confirmed[id.Boot], e.peer.api
	e.mu.Unlock()
	if !isConfirmed {
		return wire.Refusef(wire.RefusedSameNode, "a node named %s was active a moment ago at %s", id.Node, api)
	}
	return e.refuse(wire.Refusef(wire.RefusedTwin, "another node named %s runs at %s and is the peer of node %s; "+
		"give each node its own name, and never run a copy of a data directory alongside the original", id.Node, api, e.cfg.Node))
}

// markPeerActive records a message from the followed boot; mu is held.
func (e *Engine) markPeerActive(now time.Time) {
	e.twins.lastActive, e.twins.unknownSince = now, time.Time{}
	e.endTwinCheck("")
}

// isDiscoveryOverdue reports whether the peer has rejected this node as unknown for longer
// than gossip needs to discover a node.
func (e *Engine) isDiscoveryOverdue() bool {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.twins.unknownSince.IsZero() {
		e.twins.unknownSince = now
	}
	return now.Sub(e.twins.unknownSince) >= discoveryTimeout
}

// endTwinCheck ends the twin check. A non-empty reason excludes this node from the pair until a
// restart; mu is held.
func (e *Engine) endTwinCheck(reason string) {
	t := &e.twins
	t.peerResponded = true
	if reason != "" && t.excludedFor == "" {
		t.excludedFor = reason
		close(t.excluded)
	}
	if t.undecided != nil {
		close(t.undecided)
		t.undecided = nil
	}
}

// startTwinCheck records that the peer currently sees another node with this node's name.
func (e *Engine) startTwinCheck() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.twins.peerResponded = true
	if e.twins.undecided == nil && e.twins.excludedFor == "" {
		e.twins.undecided = make(chan struct{})
	}
}

func (e *Engine) exclude(r *wire.Refusal) {
	e.mu.Lock()
	first := e.twins.excludedFor == ""
	e.peer.refused = r.Error()
	e.endTwinCheck(r.Detail)
	e.mu.Unlock()
	if first {
		e.log.Warn("this node is excluded from the pair and rejects new jobs; stop one of the two nodes with this name, and restart this node if you keep it", "reason", r.Error())
	}
}

// ExclusionReason returns why this node is excluded from the pair, or "". A node is excluded when the peer
// replicates with another node of the same name.
func (e *Engine) ExclusionReason() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.twins.excludedFor
}

// CheckWritable returns an error if this node must reject writes, which would never be replicated. Just after
// a start the call may wait for the peer's first response.
func (e *Engine) CheckWritable(ctx context.Context) error {
	e.mu.Lock()
	undecided, reason := e.twins.undecided, e.twins.excludedFor
	e.mu.Unlock()
	if undecided != nil {
		timer := time.NewTimer(twinCheckTimeout)
		defer timer.Stop()
		select {
		case <-undecided:
		case <-timer.C:
			e.mu.Lock()
			e.endTwinCheck("")
			e.mu.Unlock()
		case <-ctx.Done():
			return ctx.Err()
		}
		reason = e.ExclusionReason()
	}
	if reason == "" {
		return nil
	}
	return jobs.Errorf(jobs.CodeUnavailable, "this node is excluded from the pair: %s. Use the other node with this name, or stop it and restart this node", reason).Retry(excludedRetry)
}

const excludedRetry = 10 * time.Second // sent as Retry-After
