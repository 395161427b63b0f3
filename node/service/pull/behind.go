package pull

import (
	"context"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// A node that is behind lacks results, and the marks of delivered ones. So its peer finds the results of both, and
// answers the pulls of both. The home still holds each of its results, by ID, so that it delivers none of them again
// if it catches up during the pull.

// StandInStore is what a node needs to stand in for its peer, or to let the peer do so. It is implemented
// by *store.ResultQueue.
type StandInStore interface {
	HoldOf(ctx context.Context, owner, home string, top int) (store.Held, error)
	HoldIDs(ids []jobs.ID) (n uint64, held []jobs.ID)
	HasDoubts(ctx context.Context) (bool, error)
}

// holdAtPeer makes the call c, a PullHold. If the peer is behind, the results come from this node's copy.
func (a *Answer) holdAtPeer(ctx context.Context, c peersync.PullCall) (peersync.PullReply, bool) {
	c.CanStandIn = a.n.StandIn != nil
	r, ok := a.callPeer(ctx, c)
	if !ok || !r.IsBehind {
		return r, ok
	}

	// The peer may have delivered or corrected results before it fell behind.
	if !a.n.Peer.ReadTo(ctx, r.Last) {
		a.updateDurability(reasonTimeout)
		return peersync.PullReply{}, false
	}

	held, err := a.n.holdForPeer(ctx, c)
	if err != nil { // the hold of this node's own results reports a failing store
		return peersync.PullReply{}, false
	}
	if len(held.Results) == 0 {
		a.n.Store.Release(held.N)
		return peersync.PullReply{}, false
	}

	r, ok = a.callPeer(ctx, peersync.PullCall{Do: peersync.PullHoldIDs, IDs: idsOf(held.Results)})
	if !ok || !r.IsBehind { // the peer has caught up, or is not called again
		a.n.Store.Release(held.N)
		return a.callPeer(ctx, c)
	}

	a.standInHolds = append(a.standInHolds, held.N)
	if a.hasKey {
		a.updateDurability(reasonBehind)
	}
	r.Results = held.Results
	if len(r.IDs) < len(held.Results) {
		r.Results = slices.DeleteFunc(r.Results, func(x jobs.Result) bool { return !slices.Contains(r.IDs, x.ID) })
	}
	return r, true
}

// holdForPeer holds the results that the peer would hold for c if it had this node's copy.
func (n *Node) holdForPeer(ctx context.Context, c peersync.PullCall) (store.Held, error) {
	peer := n.Peer.HoldingPeer()
	if peer == "" {
		return store.Held{}, peersync.ErrNoPeer
	}
	top, err := n.countBeforeRivals(ctx, peer, c)
	if err != nil {
		return store.Held{}, err
	}
	return n.StandIn.HoldOf(ctx, c.Owner, peer, top)
}

// referToPeer answers a PullHold at a node that is behind. The peer does not know which results are doubted, so it
// delivers none of this node's while there are any.
func (n *Node) referToPeer(ctx context.Context) (peersync.PullReply, error) {
	hasDoubts, err := n.StandIn.HasDoubts(ctx)
	return peersync.PullReply{IsBehind: !hasDoubts}, err
}

// holdIDs answers a PullHoldIDs.
func (n *Node) holdIDs(ids []jobs.ID) peersync.PullReply {
	hold, held := n.StandIn.HoldIDs(ids)
	if !n.IsBehind() { // checked last: a pull here may just have delivered these results
		n.Store.Release(hold)
		return peersync.PullReply{}
	}
	return peersync.PullReply{Hold: hold, IDs: held, IsBehind: true}
}

// Referral is an Answer that one node has begun, and that its peer delivers.
type Referral struct {
	Results       peersync.Results `json:"results"`
	Durability    jobs.Durability  `json:"durability"`
	SenderHolds   []uint64         `json:"sender_holds"`
	ReceiverHolds []uint64         `json:"receiver_holds"`
}

// Refer passes the answer to the peer, which calls Resume. It replaces Settle.
func (a *Answer) Refer() Referral {
	return Referral{
		Results: a.Results, Durability: a.Durability,
		SenderHolds: append(a.standInHolds, a.localHold), ReceiverHolds: a.peerHolds,
	}
}

// Resume returns the answer that the peer has begun for a pull with the given key.
func (n *Node) Resume(r Referral, key string) *Answer {
	return &Answer{
		Results: r.Results, Durability: r.Durability,
		n: n, hasKey: key != "", peerHolds: r.SenderHolds, standInHolds: r.ReceiverHolds, isReferred: true,
	}
}
