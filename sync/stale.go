package sync

import (
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// A node that cannot store the peer's rows knows that its copy is stale: jobs that look queued or leased
// may have ended. It leaves all decisions about leases to the peer until it has caught up. If the peer is
// down or cannot store either, nobody has a better copy, and the node decides as usual.

// intake is how this node keeps up with the peer's feed. Engine.mu guards it.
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
func (e *Engine) intakeProblem(now time.Time) string {
	switch {
	case e.intake.err != nil:
		return e.intake.err.Error()
	case e.state.committing && now.Sub(e.intake.startedAt) >= stallTimeout:
		return "the disk does not respond"
	}
	return ""
}

// isStale reports whether this node must leave leases to the peer; mu is held.
func (e *Engine) isStale(now time.Time) bool {
	if !e.intake.isBehind && e.intakeProblem(now) == "" {
		return false
	}
	isPeerSilent := e.state.Silent(now) && !e.state.committing // during a commit nobody listens
	return !e.state.gone && !isPeerSilent && e.canPeerStore()
}

// canPeerStore reports whether the peer can store rows, by its own account; mu is held.
func (e *Engine) canPeerStore() bool {
	if e.peer.load.Storage == wire.StorageUnknown {
		return !e.peer.hasNoRoom
	}
	return e.peer.load.Storage == wire.StorageWorks
}

// isPeerSilentlyStale reports whether the peer is stale, and of a release that does not say so.
func (e *Engine) isPeerSilentlyStale() bool {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.load.Storage == wire.StorageUnknown && e.state.isStalled(now) && !e.intake.isBehind
}

// addStorage adds to l whether this node stores the peer's rows.
func (e *Engine) addStorage(l *Load) {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	l.IsStale = e.isStale(now)
	if e.intakeProblem(now) != "" {
		l.Storage = wire.StorageFails
	}
}

// Stale returns why this node grants and expires no leases although it has started, or nil. The error is
// for workers, which then turn to the peer.
func (e *Engine) Stale() error {
	peer, now := e.store.Reading().Peer, e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.isStale(now) {
		return nil
	}
	problem := e.intakeProblem(now)
	if problem == "" {
		problem = "it is catching up"
	}
	return jobs.Errorf(jobs.CodeUnavailable, "node %s leases no jobs, because it lacks the latest changes of node %s (%s); workers get jobs at node %[2]s",
		e.cfg.Node, peer, problem).Retry(time.Second)
}
