package sync

import (
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// A node that cannot store the peer's rows knows that its copy is stale: jobs that look queued or leased
// may have ended. It leaves all decisions about leases to the peer until it has caught up. If the peer is
// down or cannot store either, nobody has a better copy, and the node decides as usual.

// intake is how this node keeps up with the peer's feed. core.mu guards it.
type intake struct {
	startedAt time.Time // of the latest commit of a chunk
	err       error     // why the latest commit failed, or nil
	isBehind  bool      // a commit has failed since the feed was last read to its end
}

// record notes the outcome of the commit of a chunk.
func (in *intake) record(c *jobs.Chunk, err error) {
	in.err = err
	if err != nil {
		in.isBehind = true
	} else if !c.More {
		in.isBehind = false
	}
}

// intakeProblem returns why this node does not store the peer's rows now, or ""; mu is held.
func (co *core) intakeProblem(now time.Time) string {
	switch {
	case co.intake.err != nil:
		return co.intake.err.Error()
	case co.state.committing && now.Sub(co.intake.startedAt) >= stallTimeout:
		return "the disk does not respond"
	}
	return ""
}

// isStale reports whether this node must leave leases to the peer; mu is held.
func (co *core) isStale(now time.Time) bool {
	if !co.intake.isBehind && co.intakeProblem(now) == "" {
		return false
	}
	isPeerSilent := co.state.Silent(now) && !co.state.committing // during a commit nobody listens
	return !co.state.gone && !isPeerSilent && co.peer.canPeerStore()
}

// canPeerStore reports whether the peer can store rows, by its own account; mu is held.
func (v *peerView) canPeerStore() bool {
	if v.load.Storage == wire.StorageUnknown {
		return !v.hasNoRoom
	}
	return v.load.Storage == wire.StorageWorks
}

// isPeerSilentlyStale reports whether the peer is stale, and of a release that does not say so.
func (co *core) isPeerSilentlyStale() bool {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.peer.load.Storage == wire.StorageUnknown && co.state.isStalled(now) && !co.intake.isBehind
}

// addStorage adds to l whether this node stores the peer's rows.
func (co *core) addStorage(l *Load) {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	l.IsStale = co.isStale(now)
	if co.intakeProblem(now) != "" {
		l.Storage = wire.StorageFails
	}
}

// Stale returns why this node grants and expires no leases although it has started, or nil. The error is
// for workers, which then turn to the peer.
func (co *core) Stale() error {
	peer, now := co.store.Reading().Peer, co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	if !co.isStale(now) {
		return nil
	}
	problem := co.intakeProblem(now)
	if problem == "" {
		problem = "it is catching up"
	}
	return jobs.Errorf(jobs.CodeUnavailable, "node %s leases no jobs, because it lacks the latest changes of node %s (%s); workers get jobs at node %[2]s",
		co.pair.me.Node, peer, problem).Retry(time.Second)
}
