package sync

import (
	"context"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// Ask returns the next request to the peer: everything that its cursor covers
// is on this disk.
func (e *Engine) Ask() wire.Request {
	r := e.store.Reading()
	e.mu.Lock()
	defer e.mu.Unlock()
	told, to := e.effects.next()
	wait := wire.MaxPark
	if len(told) < len(e.effects.list) { // the next request has more effects
		wait = 0
	}
	rows := wire.MaxChunkRows
	if e.intake.err != nil { // the reply will probably be refused too
		rows = 1
	}
	return wire.Request{Identity: e.me, Effects: e.withoutParked(told), EffectsTo: to, ParkedFrom: e.parkedFrom(r.Cursor), Cursor: r.Cursor, Complete: e.isComplete(), Now: e.now(),
		AckTokenBoot: e.peer.ackTokenBoot, AckToken: e.peer.ackToken, Unlisted: e.gossip != nil && e.state.dead, Wait: wait, Rows: rows, Bytes: wire.MaxChunkBytes}
}

// errGarbage means that a reply is not valid in the protocol.
var errGarbage = errors.New("invalid response from the peer")

// errNotStored means that the peer has replied, and this node could not commit the reply.
var errNotStored = errors.New("cannot store the rows")

// chunkOf returns a reply as the chunk to commit. It returns an error if the
// cursor would move to an impossible position.
func chunkOf(req wire.Request, reply *wire.Reply) (jobs.Chunk, error) {
	h, end := &reply.Hello, reply.End
	c := jobs.Chunk{Peer: h.Node, From: req.Cursor, Boot: suppress(h.Identity), Reset: h.Reset, Rows: reply.Rows, More: end.More,
		RCov: end.RCov, HasRCov: end.HasRCov, Floor: h.Floor}
	base := req.Cursor
	if c.Reset {
		base = jobs.Begin(h.Boot, h.LiveFrom, req.Cursor)
	}
	if end.At < base.At || end.At > end.SeenHead || end.BackAt < base.BackAt || base.Refilling() && end.BackAt > base.BackTo {
		return jobs.Chunk{}, fmt.Errorf("%w: its cursor goes from %+v to %+v", errGarbage, base, end)
	}
	if !base.Refilling() {
		end.BackAt = 0
	}
	c.Next = base.Advance(h.Boot, end.SeenHead, end.At, end.BackAt)
	return c, nil
}

// Take commits the peer's reply to a request: rows and cursor in a transaction, which the next request
// confirms.
func (e *Engine) Take(ctx context.Context, req wire.Request, reply wire.Reply) error {
	h := &reply.Hello
	if err := e.recordHello(ctx, h); err != nil {
		return err
	}
	c, err := chunkOf(req, &reply)
	if err != nil {
		e.mu.Lock()
		e.count.badFrames++
		e.mu.Unlock()
		return err
	}
	startedAt := e.now()
	e.mu.Lock()
	e.state.committing = true
	e.intake.startedAt = startedAt
	e.mu.Unlock()
	if jobs.Broken(jobs.RuleRowsBeforeCursor) && len(c.Rows) > 1 {
		first := c
		first.Rows, c.Rows = c.Rows[:1], c.Rows[1:]
		if _, err := e.store.Receive(ctx, first); err != nil {
			return err
		}
	}
	_, current := e.store.Reading().Take(c) // a late chunk may be outdated
	changed, err := e.store.Receive(ctx, c)
	now := e.now()
	e.mu.Lock()
	e.state.committing = false
	e.state.heard = now
	e.intake.record(&c, err)
	if err == nil {
		e.effects.ack(req.EffectsTo)
		if current {
			e.queueEffects(c.Rows)
		}
		if reply.End.AckToken > 0 {
			e.peer.ackToken, e.peer.ackTokenBoot = reply.End.AckToken, h.Boot
		}
		e.count.chunksIn++
		e.count.rowsIn += int64(len(c.Rows))
		if !e.state.complete || c.Reset || c.From.Refilling() {
			e.refillEnd = e.parking().Next
		}
		if !c.More && !c.Next.Refilling() && !e.state.complete {
			e.state.complete = true
			e.log.Info("all jobs of the peer are replicated", "peer", h.Node)
		}
		was := e.state.session
		if e.state.update(now, e.tail.last) {
			e.leaveSync()
		}
		e.logSession(was)
	}
	e.mu.Unlock()
	if err != nil {
		return fmt.Errorf("%w of node %s: %w", errNotStored, h.Node, err)
	}
	if e.parking().Any() {
		signal(e.net.wanted)
	}
	if len(changed) > 0 {
		e.host.Arrived(changed)
	}
	return nil
}

// TakeCopies commits rows that the peer sent by gossip. They confirm nothing
// and advance no cursor.
func (e *Engine) TakeCopies(ctx context.Context, boot jobs.ID, rows []jobs.Row) error {
	changed, ignored, err := e.store.ReceiveCopies(ctx, boot, rows)
	e.mu.Lock()
	e.count.copiesIn += int64(len(rows) - ignored)
	e.count.copiesDropped += int64(ignored)
	if jobs.Broken(jobs.RuleCopyConfirmsNothing) {
		for i := range rows {
			for it := e.waiters.byID[rows[i].Job.ID]; it != nil; it = e.waiters.byID[rows[i].Job.ID] {
				e.waiters.end(it, true)
			}
		}
	}
	e.mu.Unlock()
	if err != nil {
		return fmt.Errorf("store copies: %w", err)
	}
	if r := e.store.Reading(); jobs.Broken(jobs.RuleCopyMovesNothing) && ignored == 0 {
		c := jobs.Chunk{Peer: r.Peer, From: r.Cursor, Boot: boot, Next: r.Cursor, Rows: rows[:1]}
		c.Next.At = max(c.Next.At, rows[len(rows)-1].LSeq)
		c.Next.SeenHead = max(c.Next.SeenHead, c.Next.At)
		if _, err := e.store.Receive(ctx, c); err != nil {
			return err
		}
	}
	if len(changed) > 0 {
		e.host.Arrived(changed)
	}
	return nil
}

// recordHello records the identity and the state of a node that replied.
func (e *Engine) recordHello(ctx context.Context, h *wire.Hello) error {
	if r := e.checkIdentity(h.Identity); r != nil {
		e.mu.Lock()
		e.peer.refused = r.Error()
		e.mu.Unlock()
		return e.refuse(r)
	}
	if err := e.storePeer(ctx, h.Node); err != nil {
		return err
	}
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	was := e.state.session
	e.state.Heard(now, e.peer.hello.Boot == h.Boot)
	e.markPeerActive(now)
	same := e.peer.hello.Boot == h.Boot
	if !same {
		e.peer.heads = newMarks()
	}
	e.peer.hello, e.peer.head, e.peer.clock, e.peer.refused = *h, h.Head, h.Now, ""
	e.peer.heads.note(now, h.Head)
	e.recordLoad(now, h.Load, same)
	e.state.peerComplete = h.Complete
	e.state.update(now, e.tail.last)
	e.logSession(was)
	return nil
}

// recordHeartbeat records a heartbeat of the peer.
func (e *Engine) recordHeartbeat(h wire.Heartbeat) {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.state.Heard(now, true)
	e.markPeerActive(now)
	e.peer.head, e.peer.skew, e.peer.clock = h.Head, h.Now.Sub(now), h.Now
	e.peer.heads.note(now, h.Head)
	e.recordLoad(now, h.Load, true)
}

// recordLoad records how busy the peer is. The peer's scheduler data stays until replaced, or until
// the peer restarts.
func (e *Engine) recordLoad(now time.Time, l Load, same bool) {
	switch {
	case l.Fleet != nil:
		e.peer.fleetAt = now
	case same:
		l.Fleet = e.peer.load.Fleet
	default:
		e.peer.fleetAt = time.Time{}
	}
	e.peer.load, e.peer.loadAt = l, now
}
