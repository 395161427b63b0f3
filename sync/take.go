package sync

import (
	"context"
	"errors"
	"fmt"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// Ask builds the next request for the peer's feed. All rows that the request's cursor covers are committed on this
// node.
func (co *core) Ask() wire.Request {
	r := co.store.Reading()
	co.mu.Lock()
	defer co.mu.Unlock()
	co.notePause()
	now := co.now()
	co.advanceRejoin(now)

	effects, to := co.effects.next()
	wait := wire.MaxPark
	hasMoreEffects := len(effects) < len(co.effects.list)
	if hasMoreEffects || co.feedReader.isAwaitingEnd() { // a long poll would delay either
		wait = 0
	}
	rows := wire.MaxChunkRows
	if co.feedReader.err != nil { // the last commit failed and this one probably will too, so ask for little
		rows = 1
	}

	req := wire.Request{Identity: co.pair.me, Effects: co.withoutParked(effects), EffectsTo: to, ParkedFrom: co.parkedFrom(r.Cursor), Cursor: r.Cursor, Complete: co.isComplete(), Now: now,
		Unlisted: co.gossip != nil && co.state.isGossipDead, Wait: wait, Rows: rows, Bytes: wire.MaxChunkBytes}
	if co.mayEcho(now) {
		req.AckTokenBoot, req.AckToken = co.peer.ackTokenBoot, co.peer.ackToken
	}
	return req
}

// errInvalidResponse means that a reply is not valid in the protocol.
var errInvalidResponse = errors.New("invalid response from the peer")

// errNotStored means that the peer has replied, and this node could not commit the reply.
var errNotStored = errors.New("cannot store the rows")

// chunkOf returns a reply as the chunk to commit. It returns an error if the
// cursor would move to an impossible position.
func chunkOf(req wire.Request, reply *wire.Reply) (jobs.Chunk, error) {
	h, end := &reply.Hello, reply.End
	c := jobs.Chunk{Peer: h.Node, From: req.Cursor, Boot: originTag(h.Identity), Reset: h.Reset, Rows: reply.Rows, More: end.More,
		RCov: end.RCov, HasRCov: end.HasRCov, DefersScrub: end.DefersScrub, Floor: h.Floor}
	base := req.Cursor
	if c.Reset {
		base = jobs.Begin(h.Boot, h.LiveFrom, req.Cursor)
	}
	isPastBackfill := base.Refilling() && end.BackAt > base.BackTo
	if end.At < base.At || end.At > end.SeenHead || end.BackAt < base.BackAt || isPastBackfill {
		return jobs.Chunk{}, fmt.Errorf("%w: its cursor goes from %+v to %+v", errInvalidResponse, base, end)
	}
	if !base.Refilling() {
		end.BackAt = 0
	}
	c.Next = base.Advance(h.Boot, end.SeenHead, end.At, end.BackAt)
	return c, nil
}

// Take commits the rows and the cursor of the peer's reply in one transaction. The next request carries the new cursor,
// and so confirms the rows to the peer.
func (co *core) Take(ctx context.Context, req wire.Request, reply wire.Reply) error {
	h := &reply.Hello
	if err := co.recordHello(ctx, h); err != nil {
		return err
	}
	c, err := chunkOf(req, &reply)
	if err != nil {
		co.mon.count.badFrames.Add(1)
		return err
	}

	co.mu.Lock()
	co.state.committing = true
	co.feedReader.startedAt = co.now() // under mu, so that notePause sees the commit if a pause follows
	co.mu.Unlock()

	_, current := co.store.Reading().Take(c) // a late chunk may be outdated
	changed, err := co.receive(ctx, c)

	co.mu.Lock()
	co.notePause()
	now := co.now() // under mu, so that feedReader.notBefore is never later
	co.state.committing = false
	co.state.lastFrameAt = now
	if current || err != nil {
		co.feedReader.record(now, req.Now, &c, err, co.peer.load.IsBehind || co.peer.load.IsStale, co.state.peerCursor.Refilling())
	}

	if err == nil {
		co.effects.ack(req.EffectsTo)
		if current {
			co.queueEffects(c.Rows)
		}
		if current && !c.More {
			co.state.recordReadToEnd(now, req.Now) // the reply may have been in transit for long
			co.awaitReason = ""
		}
		if reply.End.AckToken > 0 {
			co.peer.ackToken, co.peer.ackTokenBoot = reply.End.AckToken, h.Boot
		}
		co.mon.count.rowsIn.Add(int64(len(c.Rows)))
		if !co.state.complete || c.Reset || c.From.Refilling() {
			co.initialParkedEnd = co.parking().Next
		}
		if !c.More && !c.Next.Refilling() && !co.state.complete {
			co.state.complete = true
			co.mon.log.Info("all jobs of the peer are replicated", "peer", h.Node)
		}
		was := co.state.session
		if co.state.update(now, co.out.head()) {
			co.out.leaveSync()
		}
		co.logSession(was)
	}
	co.refreshNodeState(now)
	co.mu.Unlock()

	if err != nil {
		return fmt.Errorf("%w of node %s: %w", errNotStored, h.Node, err)
	}
	if co.parking().Any() {
		signal(co.fetchSignal)
	}
	if len(changed) > 0 {
		co.host.Arrived(changed)
	}
	return nil
}

// receive commits a chunk, unless this node counts as unable to store because of its blob files.
func (co *core) receive(ctx context.Context, c jobs.Chunk) ([]jobs.Changed, error) {
	if err := co.BlobFailure(); err != nil {
		return nil, err
	}
	return co.store.Receive(ctx, c)
}

// TakeCopies commits rows that the peer sent by gossip. They confirm nothing
// and advance no cursor.
func (co *core) TakeCopies(ctx context.Context, boot jobs.ID, rows []jobs.Row) error {
	changed, ignored, err := co.store.ReceiveCopies(ctx, boot, rows)
	co.mon.count.copiesIn.Add(int64(len(rows) - ignored))
	co.mon.count.copiesDropped.Add(int64(ignored))
	if err != nil {
		return fmt.Errorf("store copies: %w", err)
	}
	if len(changed) > 0 {
		co.host.Arrived(changed)
	}
	return nil
}

// recordHello records the identity and the state of a node that replied.
func (co *core) recordHello(ctx context.Context, h *wire.Hello) error {
	if r := co.pair.checkIdentity(h.Identity); r != nil {
		co.peer.recordRefusal(r)
		return co.mon.refuse(r)
	}
	if err := co.pair.storePeer(ctx, h.Node); err != nil {
		return err
	}
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	was := co.state.session
	co.state.Heard(now, co.peer.hello.Boot == h.Boot)
	co.peer.markPeerActive(now)
	isSameBoot := co.peer.hello.Boot == h.Boot
	if !isSameBoot {
		co.peer.heads = newHeadHistory()
	}
	co.peer.hello = *h
	co.peer.head = h.Head
	co.peer.clock = h.Now
	co.peer.refused, co.peer.tooOld = "", ""
	co.peer.heads.record(now, h.Head)
	co.peer.recordLoad(now, h.Load, isSameBoot)
	co.state.peerComplete = h.Complete
	co.state.update(now, co.out.head())
	co.logSession(was)
	co.refreshNodeState(now)
	return nil
}
