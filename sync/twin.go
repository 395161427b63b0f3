package sync

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// Twins are two running nodes with the same name, for example because a copy of a data directory was started. Only
// the boot IDs, which are random per process start, differ. The peer follows (replicates) one boot. While that
// boot sends, the peer rejects the other twin, which then stops accepting jobs, because the jobs would never be
// replicated. A restarted node is rejected only briefly, since the previous boot sends nothing.

const (
	// twinConfirmTime is how long both boots must be active to rule out a restart.
	twinConfirmTime = time.Second
	// twinCheckTimeout is how long new jobs wait for the outcome of the twin check, in which this node learns from the
	// peer's responses whether it has a twin.
	twinCheckTimeout = 5 * time.Second
	maxTwins         = 64
	// discoveryTimeout is how long the peer may take to discover a joining node.
	discoveryTimeout = 5 * time.Second
)

// twins tracks twins of the peer and of this node, guarded by core.mu.
type twins struct {
	// Twins of the peer.
	lastActive    time.Time             // when the last message from the followed boot arrived
	rejectedSince map[jobs.ID]time.Time // when each boot was first rejected
	confirmed     map[jobs.ID]bool      // boots that are rejected permanently
	movedTo       *gossip.Member        // a new boot that gossip reported while the followed boot was active
	unknownSince  time.Time             // when the peer began to reject this node as unknown

	// Twins of this node.
	peerResponded bool          // the first request to the peer has succeeded or failed
	checkDone     chan struct{} // closed when the twin check ends; nil if none is in progress
	excludedFor   string        // why this node is excluded from the pair, or ""
	excluded      chan struct{} // closed when excludedFor is set
}

func (t *twins) init(hasPeer bool) {
	t.rejectedSince = map[jobs.ID]time.Time{}
	t.confirmed = map[jobs.ID]bool{}
	t.excluded = make(chan struct{})
	if hasPeer {
		t.checkDone = make(chan struct{})
	}
}

// isOtherBootActive reports whether this node follows a boot of the peer other than boot, and that boot is active:
// its connection is open, and its last message is more recent than syncSilenceLimit; mu is held.
func (v *peerView) isOtherBootActive(boot jobs.ID, now time.Time) bool {
	known := v.hello.Boot
	return known != (jobs.ID{}) && known != boot && v.state.disconnectedAt.IsZero() && now.Sub(v.twins.lastActive) < syncSilenceLimit
}

// rejectTwin rejects a node that has the peer's name while the peer is active.
func (v *peerView) rejectTwin(id wire.Identity) *wire.Refusal {
	now := v.now()
	v.mu.Lock()
	t := &v.twins
	first, refused := t.rejectedSince[id.Boot]
	isActive := id.Node == v.hello.Node && v.isOtherBootActive(id.Boot, now)
	switch {
	case !isActive && !t.confirmed[id.Boot]:
		delete(t.rejectedSince, id.Boot)
		v.mu.Unlock()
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
	isConfirmed, api := t.confirmed[id.Boot], v.api
	v.mu.Unlock()
	if !isConfirmed {
		return wire.Refusef(wire.RefusedSameNode, "a node named %s was active a moment ago at %s", id.Node, api)
	}
	return v.mon.refuse(wire.Refusef(wire.RefusedTwin, "another node named %s runs at %s and is the peer of node %s; "+
		"give each node its own name, and never run a copy of a data directory alongside the original", id.Node, api, v.pair.me.Node))
}

// markPeerActive records a message from the followed boot; mu is held.
func (v *peerView) markPeerActive(now time.Time) {
	v.twins.lastActive, v.twins.unknownSince = now, time.Time{}
	v.endTwinCheck("")
}

// isDiscoveryOverdue reports whether the peer has rejected this node as unknown for longer
// than gossip needs to discover a node.
func (v *peerView) isDiscoveryOverdue() bool {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.twins.unknownSince.IsZero() {
		v.twins.unknownSince = now
	}
	return now.Sub(v.twins.unknownSince) >= discoveryTimeout
}

// endTwinCheck ends the twin check. A non-empty reason excludes this node from the pair until a
// restart; mu is held.
func (v *peerView) endTwinCheck(reason string) {
	t := &v.twins
	t.peerResponded = true
	if reason != "" && t.excludedFor == "" {
		t.excludedFor = reason
		close(t.excluded)
	}
	if t.checkDone != nil {
		close(t.checkDone)
		t.checkDone = nil
	}
}

// passTwinCheck ends the twin check without excluding this node.
func (v *peerView) passTwinCheck() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.endTwinCheck("")
}

// startTwinCheck records that the peer currently sees another node with this node's name.
func (v *peerView) startTwinCheck() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.twins.peerResponded = true
	if v.twins.checkDone == nil && v.twins.excludedFor == "" {
		v.twins.checkDone = make(chan struct{})
	}
}

func (v *peerView) exclude(r *wire.Refusal) {
	v.mu.Lock()
	first := v.twins.excludedFor == ""
	v.refused = r.Error()
	v.endTwinCheck(r.Detail)
	v.mu.Unlock()
	if first {
		v.mon.log.Warn("this node is excluded from the pair and rejects new jobs; stop one of the two nodes with this name, and restart this node if you keep it", "reason", r.Error())
	}
}

// ExclusionReason returns why this node is excluded from the pair, or "". A node is excluded when the peer
// replicates with another node of the same name.
func (v *peerView) ExclusionReason() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.twins.excludedFor
}

// CheckWritable returns an error if this node must reject writes, which would never be replicated. Just after
// a start the call may wait for the peer's first response.
func (v *peerView) CheckWritable(ctx context.Context) error {
	if err := v.PeerTooOld(); err != nil {
		return err
	}

	v.mu.Lock()
	checkDone, reason := v.twins.checkDone, v.twins.excludedFor
	v.mu.Unlock()
	if checkDone != nil {
		timer := time.NewTimer(twinCheckTimeout)
		defer timer.Stop()
		select {
		case <-checkDone:
		case <-timer.C:
			v.passTwinCheck()
		case <-ctx.Done():
			return ctx.Err()
		}
		reason = v.ExclusionReason()
	}
	if reason == "" {
		return nil
	}
	return jobs.Errorf(jobs.CodeUnavailable, "this node is excluded from the pair: %s. Use the other node with this name, or stop it and restart this node", reason).Retry(excludedRetry)
}

const excludedRetry = 10 * time.Second // sent as Retry-After
