package sync

import (
	"cmp"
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
	// floorTimeout is how long the proposing node waits until it has read the peer's feed up to the position at which the
	// peer promised to create no more rows below the new floor.
	floorTimeout = 5 * time.Second
	// proposalWait is how long the other node waits for the rows that precede a proposal. A busy pair always has some in flight.
	proposalWait = 2 * time.Second
)

// floorRound is the state of a floor round at the proposer, the node whose name sorts first; core.mu guards it.
type floorRound struct {
	last     time.Time // when the latest round began
	boot     jobs.ID   // the peer's boot when this round began
	proposed time.Time // the floor proposed in this round
}

// ProposeFloor starts a round if one is due, this node is the proposer and both nodes are in sync. Otherwise it returns false.
func (co *core) ProposeFloor(ctx context.Context) (wire.FloorRequest, bool, error) {
	r := co.store.Reading()
	now := co.now()
	every := min(floorInterval, max(cmp.Or(co.minRetention, co.retention)/8, time.Second/4))
	co.mu.Lock()
	isDue := co.floorRound.last.IsZero() || now.Sub(co.floorRound.last) >= every
	ok := isDue && r.Peer > co.pair.me.Node && co.mayAgreeOnFloor(r)
	target := co.targetFloor(now, co.retention) // from the same boot of the peer as the round
	boot := co.peer.hello.Boot
	if ok {
		co.floorRound = floorRound{last: now, boot: boot}
	}
	co.mu.Unlock()
	if !ok {
		return wire.FloorRequest{}, false, nil
	}
	floor, _ := co.store.Floor()
	t, head, err := co.store.Promise(ctx, target)
	if err != nil {
		return wire.FloorRequest{}, false, fmt.Errorf("promise a floor: %w", err)
	}
	co.mu.Lock()
	co.floorRound.proposed = t
	co.mu.Unlock()
	return wire.FloorRequest{Identity: co.pair.me, Floor: t, Head: head}, t.After(floor), nil
}

// mayAgreeOnFloor reports whether each node has all of the other's jobs, and their clocks roughly agree; mu is held.
func (co *core) mayAgreeOnFloor(r jobs.Reading) bool {
	isComplete := co.state.complete && co.state.peerComplete && !r.Amnesia && !r.Cursor.Refilling()
	return isComplete && co.state.session >= SessionCatchup && co.peer.skew.Abs() < co.retention/4
}

// AcceptFloor answers the peer's proposal with a promise to create no more rows below a time, which is at most the
// proposed floor. The error is a *Refusal if no floor can be agreed now.
func (co *core) AcceptFloor(ctx context.Context, req wire.FloorRequest) (wire.FloorReply, error) {
	if r := co.pair.checkIdentity(req.Identity); r != nil {
		return wire.FloorReply{}, co.mon.refuse(r)
	}
	r := co.store.Reading()
	co.mu.Lock()
	complete := co.state.complete
	maxFloor := co.targetFloor(co.now(), max(co.retention-co.retention/4, co.minRetention))
	co.mu.Unlock()
	if !complete || r.Amnesia || r.Cursor.Refilling() {
		return wire.FloorReply{}, wire.Refusef(wire.RefusedRound, "this node is still catching up")
	}
	if r.Cursor.Boot != req.Boot || r.Cursor.At < req.Head {
		return wire.FloorReply{}, wire.Refusef(wire.RefusedRound, "the proposer's newest jobs are not replicated yet")
	}
	floor, _ := co.store.Floor()
	upTo := req.Floor
	if upTo.After(maxFloor) {
		upTo = maxFloor // so that a proposer with a shorter retention or a faster clock cannot delete rows too early
	}
	t, head, err := co.store.Promise(ctx, upTo)
	if err != nil {
		return wire.FloorReply{}, fmt.Errorf("promise a floor: %w", err)
	}
	if !t.After(floor) {
		return wire.FloorReply{}, wire.Refusef(wire.RefusedRound, "an open job here is as old as the floor")
	}
	return wire.FloorReply{Identity: co.pair.me, Floor: t, Head: head}, nil
}

// FinishFloor ends a round by raising the floor, once this node has read the peer's feed up to the
// peer's promise. The result is false until then, and an error if the round is void.
func (co *core) FinishFloor(ctx context.Context, reply wire.FloorReply) (bool, error) {
	co.mu.Lock()
	boot, maxFloor := co.floorRound.boot, co.floorRound.proposed
	co.mu.Unlock()
	r := co.store.Reading()
	switch {
	case reply.Floor.After(maxFloor):
		return false, wire.Refusef(wire.RefusedRound, "the peer's floor is above the proposed floor")
	case reply.Boot != boot || r.Cursor.Boot != boot || r.Cursor.Refilling() || r.Amnesia:
		return false, wire.Refusef(wire.RefusedRound, "the peer has restarted")
	case r.Cursor.At < reply.Head:
		return false, nil
	}
	if err := co.store.Raise(ctx, reply.Floor); err != nil {
		return false, fmt.Errorf("raise the floor: %w", err)
	}
	co.mon.count.floorRounds.Add(1)
	return true, nil
}

// MayRefresh reports whether the retention of old open jobs may be restarted. After a restore from a backup, such
// jobs may long have ended at the peer. Their age is the only sign of that, and restarting the retention would erase
// it, so the peer's feed must be read first. Waiting costs nothing, because the floor does not rise until then.
func (co *core) MayRefresh() bool {
	if !co.pair.Paired() {
		return true
	}
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.state.complete && !co.store.HasObsoleteRows()
}

// RaiseAlone raises the floor of a node that has no peer. With a peer it does nothing: the floor
// then rises only in rounds, and not while the two nodes are out of sync.
func (co *core) RaiseAlone(ctx context.Context) error {
	if co.pair.Paired() {
		return nil
	}
	t, _, err := co.store.Promise(ctx, co.TargetFloor())
	if err == nil {
		err = co.store.Raise(ctx, t)
	}
	if err != nil {
		return fmt.Errorf("raise the floor: %w", err)
	}
	return nil
}
