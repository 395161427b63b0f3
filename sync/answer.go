package sync

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// Answer returns one complete reply to the peer, without waiting for new rows. The error is a *Refusal if the caller is not
// this node's peer.
func (co *core) Answer(ctx context.Context, req wire.Request) (wire.Reply, error) {
	if err := co.recordRequest(ctx, req); err != nil {
		return wire.Reply{}, err
	}
	return co.read(ctx, req)
}

// recordRequest records a request of the peer, and the rows that it confirms.
func (co *core) recordRequest(ctx context.Context, req wire.Request) error {
	if r := co.pair.checkIdentity(req.Identity); r != nil {
		return co.mon.refuse(r)
	}
	if co.isUnknownNode(req.Node) {
		return wire.Refusef(wire.RefusedStranger, "node %s has not joined the gossip of node %s yet", req.Node, co.pair.me.Node)
	}
	if err := co.pair.storePeer(ctx, req.Node); err != nil {
		return err
	}

	validCursor, reset := co.store.Chain().Resume(req.Confirmed(), co.store.Head())
	if reset {
		validCursor = jobs.Cursor{}
	}

	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	was := co.state.session
	co.peer.skew = req.Now.Sub(now)
	co.out.confirm(now, &req, validCursor)
	if was == SessionSync && co.state.session != SessionSync {
		co.out.leaveSync()
	}
	co.logSession(was)
	co.refreshNodeState(now)

	if req.Unlisted && co.gossip != nil {
		co.gossip.Rejoin()
	}
	return nil
}

// isUnknownNode reports whether this node has no peer yet and gossip has not seen the given node. Any host can send a request, so a
// request alone must not make its sender the peer.
func (co *core) isUnknownNode(node string) bool {
	if co.gossip == nil || co.store.Reading().Peer != "" {
		return false
	}
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.peer.name != node
}

// read builds the reply to a request from one snapshot of the store.
func (co *core) read(ctx context.Context, req wire.Request) (wire.Reply, error) {
	q := jobs.FeedQuery{Cursor: req.Cursor, Me: originTag(req.Identity), Rows: req.Rows, Bytes: req.Bytes}
	c, ok := co.readTail(q)
	if !ok {
		var err error
		if c, err = co.store.Feed(ctx, q); err != nil {
			return wire.Reply{}, fmt.Errorf("read the feed for node %s: %w", req.Node, err)
		}
	}

	r := wire.Reply{Hello: co.hello(), Rows: c.Rows, End: wire.End{At: c.Next.At, SeenHead: c.Next.SeenHead, BackAt: c.Next.BackAt,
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

	co.mu.Lock()
	co.mon.count.rowsOut.Add(int64(len(c.Rows)))
	if c.Reset {
		co.mon.count.resets.Add(1)
	}
	r.End.AckToken = co.out.ackToken
	r.End.DefersScrub = co.out.waiters.defersScrub(c.Rows)
	co.out.hasSentEnd = !c.More
	co.mu.Unlock()

	return r, nil
}

// readTail serves a query from the in-memory tail of the feed, or returns false if the store must be read.
func (co *core) readTail(q jobs.FeedQuery) (jobs.Chunk, bool) {
	if !co.store.Chain().Covers(q.Cursor) {
		return jobs.Chunk{}, false
	}
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.out.tail.chunk(q, co.pair.me.Boot)
}

// originTag returns the tag for rows that came from a node and must not be sent back to it. The tag is the node's boot ID,
// since a restarted node may have lost the rows.
func originTag(id wire.Identity) jobs.ID {
	return id.Boot
}

// hello returns the first frame of a reply, which describes this node.
func (co *core) hello() wire.Hello {
	floor, promise := co.store.Floor()
	h := wire.Hello{Identity: co.pair.me, Head: co.store.Head(), Floor: floor, Promise: promise, Now: co.now(), Load: co.currentLoad()}
	co.mu.Lock()
	defer co.mu.Unlock()
	h.Complete = co.isComplete()
	return h
}
