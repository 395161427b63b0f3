package sync

import (
	"context"
	"fmt"
	"slices"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// checkIdentity returns why a node with this identity cannot be the peer, or nil.
func (e *Engine) checkIdentity(id wire.Identity) *wire.Refusal {
	known := e.store.Reading().Peer
	switch {
	case id.Cluster != e.cfg.Cluster:
		return wire.Refusef(wire.RefusedCluster, "node %s is in cluster %q, but this node is in %q; give both the same --cluster", id.Node, id.Cluster, e.cfg.Cluster)
	case id.ProtoMin > wire.ProtoMax || id.ProtoMax < wire.ProtoMin:
		return wire.Refusef(wire.RefusedProto, "node %s supports protocol versions %d to %d, this node %d to %d; upgrade the older node", id.Node, id.ProtoMin, id.ProtoMax, wire.ProtoMin, wire.ProtoMax)
	case id.Store == e.me.Store:
		return wire.Refusef(wire.RefusedSameStore, "node %s has a copy of the data directory of %s; empty one of the two directories", id.Node, e.cfg.Node)
	case id.Node == e.cfg.Node:
		return wire.Refusef(wire.RefusedSameNode, "two nodes are named %s; give one of them a different --name", id.Node)
	case lacksPrograms(id) && e.blobs != nil && e.blobs.HasProgramJobs():
		return e.tooOld(id)
	case id.ProtoMax < wire.ProtoSchedules && e.blobs != nil && e.blobs.HasSchedules():
		return e.lacksSchedules(id)
	case known != "" && id.Node != known:
		return wire.Refusef(wire.RefusedStranger, "node %s is already paired with node %s; %s is a third node", e.cfg.Node, known, id.Node)
	}
	return nil
}

// lacksPrograms reports whether a node's release predates program jobs.
func lacksPrograms(id wire.Identity) bool {
	return id.ProtoMax < wire.ProtoPrograms && !jobs.Broken(jobs.RuleOlderGetsNone) && !jobs.Broken(jobs.RuleOlderIsRefused)
}

// tooOld refuses a node that would mistake program jobs for hash jobs.
func (e *Engine) tooOld(id wire.Identity) *wire.Refusal {
	return wire.Refusef(wire.RefusedKinds, "node %s has program jobs, which the release of node %s does not support; upgrade %[2]s", e.cfg.Node, id.Node)
}

// lacksSchedules refuses a node that would run delayed jobs at once, and ignore limits.
func (e *Engine) lacksSchedules(id wire.Identity) *wire.Refusal {
	return wire.Refusef(wire.RefusedKinds, "node %s uses delayed jobs, max_backoff or limits, which the release of node %s does not support; upgrade %[2]s", e.cfg.Node, id.Node)
}

// storePeer stores a node that was admitted as the peer, if there was none.
func (e *Engine) storePeer(ctx context.Context, node string) error {
	if e.store.Reading().Peer == node {
		return nil
	}
	if err := e.store.SetPeer(ctx, node, "", ""); err != nil {
		return fmt.Errorf("record the peer: %w", err)
	}
	e.log.Info("peer found", "peer", node)
	return nil
}

// Answer returns one whole reply to the peer, without waiting for news. The
// error is a *Refusal if the caller is not our peer.
func (e *Engine) Answer(ctx context.Context, req wire.Request) (wire.Reply, error) {
	if err := e.recordRequest(ctx, req); err != nil {
		return wire.Reply{}, err
	}
	return e.read(ctx, req)
}

// recordRequest records a request of the peer, and the rows that it confirms.
func (e *Engine) recordRequest(ctx context.Context, req wire.Request) error {
	if r := e.checkIdentity(req.Identity); r != nil {
		return e.refuse(r)
	}
	if e.stranger(req.Node) {
		return wire.Refusef(wire.RefusedStranger, "node %s has not joined the gossip of node %s yet", req.Node, e.cfg.Node)
	}
	if err := e.storePeer(ctx, req.Node); err != nil {
		return err
	}
	good, reset := e.store.Chain().Resume(req.Confirmed(), e.store.Head())
	if reset {
		good = jobs.Cursor{}
	}
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	was := e.state.session
	e.peer.skew, e.peer.parkedFrom = req.Now.Sub(now), req.ParkedFrom
	if e.newsFor != req.Boot { // a restarted peer may lack the rows that came from its previous boot
		e.newsFor, e.news, e.urgent = req.Boot, e.tail.last, e.tail.last
	}
	if req.AckTokenBoot == e.me.Boot {
		e.ackedToken = req.AckToken
	}
	e.state.asked(now, good, e.tail.last, req.Complete)
	e.tail.trim(good.At)
	e.release(good)
	e.releaseEffects(req.Effects, good)
	if was == SessionSync && e.state.session != SessionSync {
		e.leaveSync()
	}
	e.logSession(was)
	if req.Unlisted && e.gossip != nil {
		e.gossip.Rejoin()
	}
	return nil
}

// stranger reports whether a would-be peer is unknown to gossip, since any host can send a request.
func (e *Engine) stranger(node string) bool {
	if e.gossip == nil || e.store.Reading().Peer != "" {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.name != node
}

// logSession logs a change of the session; mu is held.
func (e *Engine) logSession(was Session) {
	if e.state.session == SessionCatchup && was < SessionCatchup {
		e.issueToken() // the peer's next request may find both in sync, and it would come only when there is news
	}
	if e.state.session != was {
		e.log.Info("session", "peer", e.store.Reading().Peer, "is", e.state.session.String(), "was", was.String())
	}
}

// read builds the reply to a request from one snapshot of the store.
func (e *Engine) read(ctx context.Context, req wire.Request) (wire.Reply, error) {
	q := jobs.FeedQuery{Cursor: req.Cursor, Me: suppress(req.Identity), Rows: req.Rows, Bytes: req.Bytes}
	c, ok := e.readTail(q)
	if !ok {
		var err error
		if c, err = e.store.Feed(ctx, q); err != nil {
			return wire.Reply{}, fmt.Errorf("read the feed for node %s: %w", req.Node, err)
		}
	}
	isProgramJob := func(r jobs.Row) bool { return r.Job.Kind != "" }
	if jobs.Broken(jobs.RuleOlderIsRefused) && req.ProtoMax < wire.ProtoPrograms {
		c.Rows = slices.DeleteFunc(c.Rows, isProgramJob)
	}
	if lacksPrograms(req.Identity) && slices.ContainsFunc(c.Rows, isProgramJob) { // the first program job arrived during the wait
		return wire.Reply{}, e.refuse(e.tooOld(req.Identity))
	}
	if req.ProtoMax < wire.ProtoSchedules && e.blobs != nil && e.blobs.HasSchedules() { // likewise
		return wire.Reply{}, e.refuse(e.lacksSchedules(req.Identity))
	}
	r := wire.Reply{Hello: e.hello(), Rows: c.Rows, End: wire.End{At: c.Next.At, SeenHead: c.Next.SeenHead, BackAt: c.Next.BackAt,
		More: c.More, RCov: c.RCov, HasRCov: c.HasRCov}}
	r.Hello.Reset = c.Reset
	if c.Reset {
		r.Hello.LiveFrom = c.Next.SeenHead
		if c.Next.BackTo == 0 { // the backfill is complete already
			r.End.BackAt = r.Hello.LiveFrom
		}
	} else if req.Cursor.Refilling() && !c.Next.Refilling() {
		r.End.BackAt = req.Cursor.BackTo
	}
	e.mu.Lock()
	e.count.chunksOut++
	e.count.rowsOut += int64(len(c.Rows))
	if c.Reset {
		e.count.resets++
	}
	r.End.AckToken = e.ackToken
	if jobs.Broken(jobs.RuleConfirmedWhenAsked) {
		e.release(c.Next)
	}
	e.mu.Unlock()
	return r, nil
}

// readTail answers a reader in sync from memory.
func (e *Engine) readTail(q jobs.FeedQuery) (jobs.Chunk, bool) {
	if !e.store.Chain().Covers(q.Cursor) {
		return jobs.Chunk{}, false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tail.chunk(q, e.me.Boot)
}

// suppress returns the mark of the rows that came from a node and are not sent back. The mark is the
// node's boot, since a restarted node may have lost the rows.
func suppress(id wire.Identity) jobs.ID {
	if jobs.Broken(jobs.RuleViaBoot) {
		return jobs.KeyID("", "", id.Node)
	}
	return id.Boot
}

// hello returns the beginning of a reply.
func (e *Engine) hello() wire.Hello {
	floor, promise := e.store.Floor()
	h := wire.Hello{Identity: e.me, Head: e.store.Head(), Floor: floor, Promise: promise, Now: e.now(), Load: e.loadOf()}
	e.mu.Lock()
	defer e.mu.Unlock()
	h.Complete = e.isComplete()
	return h
}
