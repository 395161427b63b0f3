// Package pull implements the consuming pull, which returns the undelivered results of hash jobs of both
// nodes. Each result is delivered exactly once while the nodes are connected, and at least once after any
// failure.
//
// A result is marked as pulled only after the response has been written. Until then, the result's
// home node (the node responsible for the job) holds it in memory, hidden from other pulls. If the response is
// interrupted, a node dies or a call has an unknown outcome, the hold expires and the result is redelivered.
//
// The responding node marks its own copies of the jobs. The marks replicate like any other change,
// so normally no call to the peer follows the response.
//
// A pull with an idempotency key stores its list of job IDs on both disks before reporting
// durability "both". If both nodes build a list for the same key concurrently, the first list
// stored at the node with the smaller name wins.
//
// The package has no clock and starts no goroutines, so the simulator can run the same code.
package pull

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

const (
	// pageSize is the maximum number of results per call to the peer.
	pageSize = 1000
	// fetchTimeout limits the time spent fetching pages, because the client is waiting and the
	// peer's holds expire.
	fetchTimeout = time.Second
)

// Store is implemented by *store.ResultQueue.
type Store interface {
	Hold(ctx context.Context, owner string, top int, others ...string) (store.Held, error)
	Peek(ctx context.Context, owner, home string, top int) ([]int64, error)
	Renew(n uint64) bool
	Release(n uint64)
	MarkPulled(ctx context.Context, ids []jobs.ID) (missing []jobs.ID, err error)
	PullList(ctx context.Context, owner, key string) (store.KeyList, error)
	NotePull(ctx context.Context, owner, key string, ids []jobs.ID, overwrite bool) (store.KeyList, error)
	ResultsOf(ctx context.Context, ids []jobs.ID) (out []jobs.Result, last jobs.LSeq, whole bool, err error)
}

// Peer is the other node. It is implemented by *peersync.Engine.
type Peer interface {
	// Unsynced returns why writes currently do not wait for replication, or "" if they do.
	Unsynced() string
	Connected() bool
	// HoldingPeer returns the peer's name if it is connected, or "".
	HoldingPeer() string
	// MayTakeOver returns the peer's name if the peer is dead, or "".
	MayTakeOver() string
	// First reports whether this node has the smaller name.
	First() bool
	Pull(ctx context.Context, c peersync.PullCall) (peersync.PullReply, error)
	// HasRow waits briefly for the peer to store a job's row, at position l of this node's feed (commit log).
	HasRow(ctx context.Context, id jobs.ID, l jobs.LSeq) jobs.Durability
	// ReadTo waits briefly for this node to read the peer's feed up to l.
	ReadTo(ctx context.Context, l jobs.LSeq) bool
}

// Reasons for durability "local": the answer is not known to be on both disks. The prefix is machine-readable.
const (
	reasonTimeout  = "peer_timeout: the peer did not answer; its results may be missing"
	reasonConflict = "peer_conflict: the peer returned other results for this key during a partition"
	reasonBehind   = "peer_timeout: not all of these results are on both disks yet"
)

// Node serves pulls at one node.
type Node struct {
	Store Store
	Peer  Peer
	Now   func() time.Time // nil disables fetchTimeout

	// These are nil if the nodes do not stand in for each other; see behind.go.
	StandIn  StandInStore
	IsBehind func() bool
}

// Answer is the response to one pull. Settle must be called exactly once.
type Answer struct {
	Results    []jobs.Result
	Durability jobs.Durability

	n          *Node
	hasKey     bool
	localHold  uint64        // the ID of the hold on this node's results, or 0
	peerHolds  []uint64      // the IDs of the holds at the peer, one per page of its results
	peerIDs    []jobs.ID     // the results that may be the peer's, in the order of Results
	fetchTime  time.Duration // the time spent fetching them
	peerSeq    jobs.LSeq     // latest position of those results in the peer's feed
	peerFailed bool          // a call has failed, so the peer is not called again

	standInHolds []uint64 // the IDs of the local holds on results that the peer holds too
	isReferred   bool     // the peer has begun the answer
}

// Begin holds and returns undelivered results, oldest first; top is the maximum number. A key that was used before
// gets the same results again.
func (n *Node) Begin(ctx context.Context, top int, key string) (*Answer, error) {
	owner := rights.ViewOf(ctx) // the calling client, or "" for the jobs of all clients
	a := &Answer{n: n, hasKey: key != ""}
	if key != "" {
		known, err := n.Store.PullList(ctx, owner, key)
		switch {
		case err != nil:
			return nil, err
		case known.Known:
			return a, a.replayKey(ctx, owner, key, known.IDs)
		}
	}

	a.updateDurability(n.Peer.Unsynced())
	held, err := a.holdOldest(ctx, owner, top)
	if err == nil && key != "" {
		err = a.commitKey(ctx, owner, key, held)
	}
	if err != nil {
		a.release(ctx)
		return nil, err
	}
	return a, nil
}

// holdOldest fills the answer with the oldest top results of both nodes, and returns this node's part. It holds no
// others, which concurrent pulls would miss.
func (a *Answer) holdOldest(ctx context.Context, owner string, top int) (store.Held, error) {
	ours, first, err := a.n.peek(ctx, owner, top)
	if err != nil {
		return store.Held{}, err
	}

	a.fetchFromPeer(ctx, owner, top-first, ours[min(first, len(ours)):])
	var others []string
	if dead := a.n.Peer.MayTakeOver(); dead != "" {
		others = append(others, dead)
	}

	begin := a.n.now()
	held, err := a.n.Store.Hold(ctx, owner, top-len(a.Results), others...)
	if err != nil {
		return store.Held{}, err
	}

	// Ask the peer for the rest if it was not asked, or if another pull has taken some of this node's results.
	mayHaveMore := first == top || len(held.Results) < len(ours)
	if a.n.now().Sub(begin) > store.HoldTTL/4 { // the peer's holds might expire before their first renewal
		a.release(ctx)
		a.Results, a.fetchTime = nil, 0
		mayHaveMore = true
	}
	a.localHold = held.N
	if mayHaveMore {
		a.fetchFromPeer(ctx, owner, top-len(held.Results), nil)
	}

	byAge := func(x, y jobs.Result) int { return x.DoneAt.Compare(y.DoneAt) }
	slices.SortStableFunc(a.Results, byAge)
	a.peerIDs = idsOf(a.Results)
	a.Results = append(append([]jobs.Result{}, held.Results...), a.Results...)
	slices.SortStableFunc(a.Results, byAge)
	return held, nil
}

// peek returns the completion times of this node's oldest results, and how many of those are among the pair's oldest
// top according to this node's rows. That is a lower bound, since the rows do not show what the peer is delivering.
// If the peer has no results, peek returns nil and top.
func (n *Node) peek(ctx context.Context, owner string, top int) (ours []int64, first int, err error) {
	peer := n.Peer.HoldingPeer()
	if peer == "" {
		return nil, top, nil
	}
	theirs, err := n.Store.Peek(ctx, owner, peer, top)
	if err != nil || len(theirs) == 0 {
		return nil, top, err
	}
	ours, err = n.Store.Peek(ctx, owner, "", top)
	return ours, countOldest(ours, theirs, top), err
}

// countOldest returns how many of the earliest top times of two ascending lists are in ours.
func countOldest(ours, theirs []int64, top int) int {
	for i, at := range ours[:min(len(ours), top)] {
		if rival := top - 1 - i; rival < len(theirs) && theirs[rival] < at {
			return i
		}
	}
	return min(len(ours), top)
}

func (n *Node) now() time.Time {
	if n.Now == nil {
		return time.Time{}
	}
	return n.Now()
}

// updateDurability sets the answer's durability to "local" if reason is not empty, and to "both" otherwise. Once a reason
// is set, later calls change nothing.
func (a *Answer) updateDurability(reason string) {
	if a.Durability.Reason == "" {
		a.Durability = jobs.Durability{Both: reason == "", Reason: reason}
	}
}

// callPeer reports whether the call succeeded. A failure only degrades the durability,
// because the local results can still be delivered.
func (a *Answer) callPeer(ctx context.Context, c peersync.PullCall) (peersync.PullReply, bool) {
	if a.peerFailed || !a.n.Peer.Connected() {
		return peersync.PullReply{}, false
	}
	r, err := a.n.Peer.Pull(ctx, c)
	if err != nil {
		a.peerFailed = true
		a.updateDurability(reasonTimeout)
	}
	return r, err == nil
}

// fetchFromPeer adds the peer's results until the answer has the maximum number (top), a call fails or
// fetchTimeout passes. It leaves room for the rivals that are older; see peersync.PullCall.
func (a *Answer) fetchFromPeer(ctx context.Context, owner string, top int, rivals []int64) {
	for len(a.Results) < top && a.fetchTime < fetchTimeout {
		room := top - len(a.Results)
		want := min(room, pageSize)
		youngest := rivals[min(room-want, len(rivals)):min(room, len(rivals))] // those that this page would displace
		begin := a.n.now()

		r, ok := a.holdAtPeer(ctx, peersync.PullCall{Do: peersync.PullHold, Owner: owner, Top: want, Rivals: youngest})
		a.fetchTime += a.n.now().Sub(begin)
		if !ok {
			return
		}

		a.peerHolds, a.peerSeq = append(a.peerHolds, r.Hold), max(a.peerSeq, r.Last)
		a.Results = append(a.Results, r.Results[:min(len(r.Results), want)]...)
		if len(r.Results) < want {
			return
		}
	}
}

// commitKey stores the key's list on both nodes. If a concurrent pull with the same key wins,
// the answer takes the winner's results.
func (a *Answer) commitKey(ctx context.Context, owner, key string, local store.Held) error {
	proposed := idsOf(a.Results)
	ids := proposed
	first := a.n.Peer.First()
	var err error
	if first {
		if ids, err = a.storeKey(ctx, owner, key, ids, false); err != nil {
			return err
		}
	}

	r := a.sendKey(ctx, owner, key, ids, false)
	if r.Other { // the peer has already delivered another list
		ids = r.IDs
	}

	if !first || r.Other {
		if ids, err = a.storeKey(ctx, owner, key, ids, first); err != nil {
			return err
		}
	}

	if !slices.Equal(ids, proposed) {
		a.release(ctx)
		return a.loadResults(ctx, ids, func(bool) []jobs.Result { return r.Results })
	}

	if n := len(local.Results); a.Durability.Both && n > 0 {
		a.updateDurability(a.n.Peer.HasRow(ctx, local.Results[n-1].ID, local.Last).Reason)
	}
	if a.Durability.Both && len(a.peerHolds) > 0 && !a.n.Peer.ReadTo(ctx, a.peerSeq) {
		a.updateDurability(reasonBehind)
	}
	return nil
}

// storeKey stores the key's list locally and returns the winning list. overwrite replaces an existing list.
func (a *Answer) storeKey(ctx context.Context, owner, key string, ids []jobs.ID, overwrite bool) ([]jobs.ID, error) {
	known, err := a.n.Store.NotePull(ctx, owner, key, ids, overwrite)
	return known.IDs, err
}

// sendKey sends the key's list to the peer. If want is set, the reply includes the results.
func (a *Answer) sendKey(ctx context.Context, owner, key string, ids []jobs.ID, want bool) peersync.PullReply {
	r, _ := a.callPeer(ctx, peersync.PullCall{Do: peersync.PullNote, Owner: owner, Key: key, IDs: ids, Want: want})
	return r
}

// replayKey fills the answer with the results that either node stored for the key.
func (a *Answer) replayKey(ctx context.Context, owner, key string, ids []jobs.ID) error {
	a.updateDurability(a.n.Peer.Unsynced())
	return a.loadResults(ctx, ids, func(whole bool) []jobs.Result {
		r := a.sendKey(ctx, owner, key, ids, !whole)
		if r.Other {
			a.updateDurability(reasonConflict)
			return nil
		}
		return r.Results
	})
}

// loadResults sets a.Results to the results of the jobs in ids. It calls fromPeer for the peer's copies, passing whether
// this node has all of the results, and uses those copies if the peer has more of them.
func (a *Answer) loadResults(ctx context.Context, ids []jobs.ID, fromPeer func(whole bool) []jobs.Result) error {
	results, last, whole, err := a.n.Store.ResultsOf(ctx, ids)
	if err != nil {
		return err
	}

	a.Results = results
	if more := fromPeer(whole); len(more) > len(results) {
		a.Results = more
	}
	a.peerIDs = idsOf(a.Results)

	switch {
	case !a.Durability.Both:
	case !whole:
		a.updateDurability(reasonBehind)
	case len(results) > 0:
		a.updateDurability(a.n.Peer.HasRow(ctx, results[len(results)-1].ID, last).Reason)
	}
	return nil
}

// Renew extends the holds while the response is being written and marked.
func (a *Answer) Renew(ctx context.Context) {
	if a.localHold != 0 {
		a.n.Store.Renew(a.localHold)
	}
	for _, n := range a.standInHolds {
		a.n.Store.Renew(n)
	}
	for _, n := range a.peerHolds {
		if _, err := a.n.Peer.Pull(ctx, peersync.PullCall{Do: peersync.PullRenew, Hold: n}); err != nil {
			return // the holds will expire
		}
	}
}

// Settle marks the results as pulled if the response was written, and releases them otherwise.
// With a key, unwritten results stay held until the hold expires, so that the client can retry.
func (a *Answer) Settle(ctx context.Context, written bool) error {
	if !written {
		if !a.hasKey {
			a.release(ctx)
		}
		return nil
	}

	// This node may lack the rows, or be unable to write. It reads the peer's marks as it catches up.
	if a.isReferred && a.markAtPeer(ctx, idsOf(a.Results)) && a.n.IsBehind() {
		return nil
	}

	missing, err := a.n.Store.MarkPulled(ctx, idsOf(a.Results))
	if err != nil { // the results are delivered again once the holds expire
		return err
	}
	if a.localHold != 0 {
		a.n.Store.Release(a.localHold)
	}
	// The peer must learn of the marks before its holds expire, or it would deliver those results again. If the marks
	// do not replicate in time, call the peer to mark all of its results, not only those that this node lacks.
	if n := len(a.peerIDs); n > 0 && !a.isMarkReplicated(ctx, a.peerIDs[n-1]) {
		missing = a.peerIDs
	}
	a.markAtPeer(ctx, missing) // after a failure, the holds will expire
	return nil
}

// markAtPeer reports whether the peer has marked the results as pulled.
func (a *Answer) markAtPeer(ctx context.Context, ids []jobs.ID) bool {
	for chunk := range slices.Chunk(ids, pageSize) {
		if _, ok := a.callPeer(ctx, peersync.PullCall{Do: peersync.PullMark, IDs: chunk}); !ok {
			return false
		}
	}
	return true
}

// isMarkReplicated waits, as a write does, for a result's mark to replicate. Marks replicate in order,
// so checking the last result of an answer covers the others.
func (a *Answer) isMarkReplicated(ctx context.Context, id jobs.ID) bool {
	_, at, _, err := a.n.Store.ResultsOf(ctx, []jobs.ID{id})
	return err == nil && at > 0 && a.n.Peer.HasRow(ctx, id, at).Both
}

func (a *Answer) release(ctx context.Context) {
	if a.localHold != 0 {
		a.n.Store.Release(a.localHold)
	}
	for _, n := range a.standInHolds {
		a.n.Store.Release(n)
	}
	for _, n := range a.peerHolds {
		if _, ok := a.callPeer(ctx, peersync.PullCall{Do: peersync.PullRelease, Hold: n}); !ok {
			break // the holds will expire
		}
	}
	a.localHold, a.peerHolds = 0, nil
	a.standInHolds = nil
}

// Serve handles a call that the peer makes during a pull.
func (n *Node) Serve(ctx context.Context, c peersync.PullCall) (peersync.PullReply, error) {
	switch c.Do {
	case peersync.PullHold:
		if c.CanStandIn && n.IsBehind() {
			return n.referToPeer(ctx)
		}
		top, err := n.countBeforeRivals(ctx, "", c)
		if err != nil {
			return peersync.PullReply{}, err
		}
		h, err := n.Store.Hold(ctx, c.Owner, top)
		return peersync.PullReply{Hold: h.N, Results: h.Results, Last: h.Last}, err
	case peersync.PullHoldIDs:
		return n.holdIDs(c.IDs), nil
	case peersync.PullRenew:
		n.Store.Renew(c.Hold)
	case peersync.PullRelease:
		n.Store.Release(c.Hold)
	case peersync.PullMark:
		_, err := n.Store.MarkPulled(ctx, c.IDs)
		return peersync.PullReply{}, err
	case peersync.PullNote:
		known, err := n.Store.NotePull(ctx, c.Owner, c.Key, c.IDs, false)
		if err != nil {
			return peersync.PullReply{}, err
		}

		r := peersync.PullReply{Other: !slices.Equal(known.IDs, c.IDs)}
		if r.Other {
			r.IDs = known.IDs
		}
		if r.Other || c.Want {
			r.Results, _, _, err = n.Store.ResultsOf(ctx, known.IDs)
		}
		return r, err
	default:
		return peersync.PullReply{}, &wire.Refusal{Code: wire.RefusedMalformed, Detail: "unknown pull operation " + c.Do}
	}
	return peersync.PullReply{}, nil
}

// countBeforeRivals returns how many of a home's results to hold for c, a PullHold. The home "" is this node.
func (n *Node) countBeforeRivals(ctx context.Context, home string, c peersync.PullCall) (int, error) {
	if len(c.Rivals) == 0 {
		return c.Top, nil
	}
	times, err := n.Store.Peek(ctx, c.Owner, home, c.Top)
	return countOldest(times, c.Rivals, c.Top), err
}

func idsOf(results []jobs.Result) []jobs.ID {
	ids := make([]jobs.ID, len(results))
	for i := range results {
		ids[i] = results[i].ID
	}
	return ids
}
