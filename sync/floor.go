package sync

import (
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// Ended rows are deleted below an instant that both nodes have agreed on, the floor, and only while
// both are connected and in sync. A node that deleted by its own clock would get deleted rows back
// from a peer that was away, or reject new rows.

const (
	floorInterval = time.Minute
	// floorTimeout is how long a proposer waits to read the peer's feed up to the peer's promise.
	floorTimeout = 5 * time.Second
)

// round is the proposer's state of a floor round; Engine.mu guards it.
type round struct {
	last time.Time
	boot jobs.ID   // of the peer, in the present round
	most time.Time // the floor proposed in this round
}

// ProposeFloor starts a due round, if this node is the proposer and both nodes are in sync, or returns
// false.
func (e *Engine) ProposeFloor(ctx context.Context) (wire.FloorRequest, bool, error) {
	r := e.store.Reading()
	now := e.now()
	every := min(floorInterval, max(e.cfg.Retention/8, time.Second/4))
	e.mu.Lock()
	ok := r.Peer > e.cfg.Node && e.state.session >= SessionCatchup && e.state.complete && e.state.peerComplete &&
		!r.Amnesia && !r.Cursor.Refilling() && e.peer.skew.Abs() < e.cfg.Retention/4 &&
		(e.round.last.IsZero() || now.Sub(e.round.last) >= every)
	boot := e.peer.hello.Boot
	if ok {
		e.round = round{last: now, boot: boot}
	}
	e.mu.Unlock()
	if !ok {
		return wire.FloorRequest{}, false, nil
	}
	floor, _ := e.store.Floor()
	t, head, err := e.store.Promise(ctx, now.Add(-e.cfg.Retention))
	if err != nil {
		return wire.FloorRequest{}, false, fmt.Errorf("promise a floor: %w", err)
	}
	e.mu.Lock()
	e.round.most = t
	e.mu.Unlock()
	return wire.FloorRequest{Identity: e.me, Floor: t, Head: head}, t.After(floor), nil
}

// AcceptFloor answers the peer's proposal with a promise of this node, at or below
// the proposed floor. The error is a *Refusal if no floor can be agreed now.
func (e *Engine) AcceptFloor(ctx context.Context, req wire.FloorRequest) (wire.FloorReply, error) {
	if r := e.checkIdentity(req.Identity); r != nil {
		return wire.FloorReply{}, e.refuse(r)
	}
	r := e.store.Reading()
	e.mu.Lock()
	complete := e.state.complete
	e.mu.Unlock()
	if !complete || r.Amnesia || r.Cursor.Refilling() {
		return wire.FloorReply{}, wire.Refusef(wire.RefusedRound, "this node is still catching up")
	}
	if r.Cursor.Boot != req.Boot || r.Cursor.At < req.Head {
		return wire.FloorReply{}, wire.Refusef(wire.RefusedRound, "the proposer's newest jobs are not replicated yet")
	}
	floor, _ := e.store.Floor()
	upTo := req.Floor
	if most := e.now().Add(e.cfg.Retention/4 - e.cfg.Retention); upTo.After(most) {
		upTo = most // the longer retention applies to both, and so does the slower clock
	}
	t, head, err := e.store.Promise(ctx, upTo)
	if err != nil {
		return wire.FloorReply{}, fmt.Errorf("promise a floor: %w", err)
	}
	if !t.After(floor) {
		return wire.FloorReply{}, wire.Refusef(wire.RefusedRound, "an open job here is as old as the floor")
	}
	return wire.FloorReply{Identity: e.me, Floor: t, Head: head}, nil
}

// FinishFloor ends a round by raising the floor, once this node has read the peer's feed up to the
// peer's promise. The result is false until then, and an error if the round is void.
func (e *Engine) FinishFloor(ctx context.Context, reply wire.FloorReply) (bool, error) {
	e.mu.Lock()
	boot, most := e.round.boot, e.round.most
	e.mu.Unlock()
	r := e.store.Reading()
	switch {
	case reply.Floor.After(most):
		return false, wire.Refusef(wire.RefusedRound, "the peer's floor is above the proposed floor")
	case reply.Boot != boot || r.Cursor.Boot != boot || r.Cursor.Refilling() || r.Amnesia:
		return false, wire.Refusef(wire.RefusedRound, "the peer has restarted")
	case r.Cursor.At < reply.Head:
		return false, nil
	}
	if err := e.store.Raise(ctx, reply.Floor); err != nil {
		return false, fmt.Errorf("raise the floor: %w", err)
	}
	e.mu.Lock()
	e.count.floorRounds++
	e.mu.Unlock()
	return true, nil
}

// MayRefresh reports whether the retention of old open jobs may be restarted. After a restore their age
// is the only sign that they may have ended, so the peer's feed must be read first. Waiting costs
// nothing, because the floor does not rise until then.
func (e *Engine) MayRefresh() bool {
	if !e.paired() {
		return true
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.complete && !e.store.HasObsoleteRows()
}

// isCheckingObsoleteRows reports whether the peer's feed is about to show which obsolete rows may run; mu is
// held.
func (e *Engine) isCheckingObsoleteRows() bool {
	return e.state.session != SessionDown && e.store.HasObsoleteRows()
}

// RaiseAlone raises the floor of a node that has no peer. With one, the floor
// does not rise while the two are out of sync.
func (e *Engine) RaiseAlone(ctx context.Context) error {
	if e.paired() && !jobs.Broken(jobs.RuleFloor) && !jobs.Broken(jobs.RuleFloorAgreed) {
		return nil
	}
	t, _, err := e.store.Promise(ctx, e.now().Add(-e.cfg.Retention))
	if jobs.Broken(jobs.RuleFloor) || jobs.Broken(jobs.RuleFloorAgreed) {
		t = e.now().Add(-e.cfg.Retention)
	}
	if err == nil {
		err = e.store.Raise(ctx, t)
	}
	if err != nil {
		return fmt.Errorf("raise the floor: %w", err)
	}
	return nil
}
