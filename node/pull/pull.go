// Package pull hands out results: it is what a consuming pull does at the two
// nodes. Each result goes to one client while the nodes are connected, and to at
// least one whatever fails.
//
// A result is marked as pulled once the answer that carries it was written, not
// before. Until then its home holds it for that answer, in memory, so that nobody
// else gets it. An answer that breaks off, a node that dies, a call whose outcome
// is not known: the hold runs out and the result is handed out again.
//
// The marks are made on the answering node's own copies and reach the other node
// as every change does, so nothing need be asked of it after the answer.
//
// What a key has got is on both disks before an answer says so. Of two lists that
// the nodes make for one key at one time that stands which is first at the node
// with the smaller name.
//
// It has no clock and starts nothing: the node and the simulator drive the same.
package pull

import (
	"context"
	"errors"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

const (
	// page bounds the results that the peer is asked for at once.
	page = 1000
	// askTime is how long it is asked for more. What it holds for the answer it does
	// not hold for long, and the client waits.
	askTime = time.Second
)

// Store is what a node keeps of results. *store.Store fits.
type Store interface {
	Hold(ctx context.Context, owner string, top int, others ...string) (store.Held, error)
	Renew(n uint64) bool
	Release(n uint64)
	MarkPulled(ctx context.Context, ids []jobs.ID) (missing []jobs.ID, err error)
	PullList(ctx context.Context, owner, key string) (store.KeyList, error)
	NotePull(ctx context.Context, owner, key string, ids []jobs.ID, over bool) (store.KeyList, error)
	ResultsOf(ctx context.Context, ids []jobs.ID) (out []jobs.Result, last jobs.LSeq, whole bool, err error)
}

// Peer is the other node. *peersync.Engine fits.
type Peer interface {
	// Unsynced says why the peer is not waited for, "" if it is.
	Unsynced() string
	// Connected reports whether it can be asked.
	Connected() bool
	// MayTakeOver returns its name if it is dead.
	MayTakeOver() string
	// First reports whether this node's name is the smaller.
	First() bool
	Pull(ctx context.Context, c peersync.PullCall) (peersync.PullReply, error)
	// HasRow waits a moment for the peer to have a row that stands here at l,
	// ReadTo for this node to have what the peer numbers up to l.
	HasRow(ctx context.Context, id jobs.ID, l jobs.LSeq) jobs.Durability
	ReadTo(ctx context.Context, l jobs.LSeq) bool
}

// ErrSplit says that a key has got its results from each node for itself, beside
// a peer of an earlier release.
var ErrSplit = errors.New("the key has got results from each node")

// The reasons of an answer that is local. They begin with a word for programs.
const (
	reasonSilent = "peer_timeout: the peer did not answer; results that it has to hand out may be missing"
	reasonOther  = "peer_conflict: while the nodes were apart the key has got other results at the other node"
	reasonBehind = "peer_timeout: not all of these results are on both disks yet"
)

// Node hands out results at one node.
type Node struct {
	Store Store
	Peer  Peer
	Now   func() time.Time // nil: a slow peer is asked however long it takes
}

// Answer is results on their way to one client. Settle must be called once.
type Answer struct {
	Results    []jobs.Result
	Durability jobs.Durability

	n      *Node
	keyed  bool
	here   uint64   // the hold at this node, 0: none
	there  []uint64 // those at the peer
	theirs int      // the results from there on are the peer's
	last   jobs.LSeq
	silent bool // the peer has not answered: it is not waited for again
}

// Begin returns up to top results for one client, the oldest first. With a key
// they are those that the key got before, if it did.
func (n *Node) Begin(ctx context.Context, top int, key string) (*Answer, error) {
	owner := jobs.ViewOf(ctx)
	a := &Answer{n: n, keyed: key != ""}
	if key != "" {
		known, err := n.Store.PullList(ctx, owner, key)
		switch {
		case err != nil:
			return nil, err
		case known.Known && !known.Whole:
			return nil, ErrSplit
		case known.Known:
			return a, a.repeat(ctx, owner, key, known.IDs)
		}
	}
	var others []string
	if dead := n.Peer.MayTakeOver(); dead != "" {
		others = append(others, dead)
	}
	held, err := n.Store.Hold(ctx, owner, top, others...)
	if err != nil {
		return nil, err
	}
	a.Results, a.here, a.theirs = held.Results, held.N, len(held.Results)
	a.say(n.Peer.Unsynced())
	a.borrow(ctx, owner, top)
	if jobs.Broken(jobs.RulePulledWhenWritten) {
		_, _ = n.Store.MarkPulled(ctx, idsOf(a.Results))
	}
	if key != "" {
		if err := a.agree(ctx, owner, key, held.Last); err != nil {
			a.release(ctx)
			return nil, err
		}
	}
	return a, nil
}

// say makes the answer local, for the first reason given, or both where there is
// none.
func (a *Answer) say(reason string) {
	if a.Durability.Reason == "" {
		a.Durability = jobs.Durability{Both: reason == "", Reason: reason}
	}
}

// ask asks the peer. One that fails makes the answer local, and no error of it:
// what is here can be answered.
func (a *Answer) ask(ctx context.Context, c peersync.PullCall) (peersync.PullReply, bool) {
	if a.silent || !a.n.Peer.Connected() {
		return peersync.PullReply{}, false
	}
	r, err := a.n.Peer.Pull(ctx, c)
	if err != nil {
		a.silent = true
		a.say(reasonSilent)
	}
	return r, err == nil
}

// borrow fills the answer up with results that the peer holds for it. What a peer
// that fails would have had is left out, and what a slow one has not given in time.
func (a *Answer) borrow(ctx context.Context, owner string, top int) {
	now := a.n.Now
	if now == nil {
		now = func() time.Time { return time.Time{} }
	}
	for begin := now(); len(a.Results) < top && now().Sub(begin) < askTime; {
		want := min(top-len(a.Results), page)
		r, ok := a.ask(ctx, peersync.PullCall{Do: peersync.PullHold, Owner: owner, Top: want})
		if !ok {
			return
		}
		a.there, a.last = append(a.there, r.Hold), max(a.last, r.Last)
		a.Results = append(a.Results, r.Results[:min(len(r.Results), want)]...)
		if len(r.Results) < want {
			return
		}
	}
}

// agree commits at both nodes what the key has got. The answer then has what
// stands, which may be what another call got with the key.
func (a *Answer) agree(ctx context.Context, owner, key string, last jobs.LSeq) error {
	mine := idsOf(a.Results)
	ids := mine
	first := a.n.Peer.First()
	var err error
	if first {
		if ids, err = a.note(ctx, owner, key, ids, false); err != nil {
			return err
		}
	}
	r := a.tell(ctx, owner, key, ids, false)
	if r.Split {
		return ErrSplit
	}
	if r.Other { // it has answered with these
		ids = r.IDs
	}
	if !first || r.Other {
		if ids, err = a.note(ctx, owner, key, ids, first); err != nil {
			return err
		}
	}
	if !slices.Equal(ids, mine) {
		a.release(ctx)
		return a.fill(ctx, ids, func(bool) []jobs.Result { return r.Results })
	}
	if a.Durability.Both && a.theirs > 0 {
		a.say(a.n.Peer.HasRow(ctx, ids[a.theirs-1], last).Reason)
	}
	if a.Durability.Both && len(a.there) > 0 && !a.n.Peer.ReadTo(ctx, a.last) {
		a.say(reasonBehind)
	}
	return nil
}

// note commits here what the key has got, and returns what stands.
func (a *Answer) note(ctx context.Context, owner, key string, ids []jobs.ID, over bool) ([]jobs.ID, error) {
	known, err := a.n.Store.NotePull(ctx, owner, key, ids, over)
	if err == nil && !known.Whole {
		err = ErrSplit
	}
	return known.IDs, err
}

// tell tells the peer what the key has got.
func (a *Answer) tell(ctx context.Context, owner, key string, ids []jobs.ID, want bool) peersync.PullReply {
	if jobs.Broken(jobs.RuleKeyAtBoth) {
		return peersync.PullReply{}
	}
	r, _ := a.ask(ctx, peersync.PullCall{Do: peersync.PullNote, Owner: owner, Key: key, IDs: ids, Want: want})
	return r
}

// repeat answers a key again with what it has got, here or at the other node.
func (a *Answer) repeat(ctx context.Context, owner, key string, ids []jobs.ID) error {
	a.say(a.n.Peer.Unsynced())
	return a.fill(ctx, ids, func(whole bool) []jobs.Result {
		r := a.tell(ctx, owner, key, ids, !whole)
		if r.Other {
			a.say(reasonOther)
			return nil
		}
		return r.Results
	})
}

// fill puts the results of jobs into the answer: those that are here, or what the
// peer has where some are not here yet.
func (a *Answer) fill(ctx context.Context, ids []jobs.ID, theirs func(whole bool) []jobs.Result) error {
	results, last, whole, err := a.n.Store.ResultsOf(ctx, ids)
	if err != nil {
		return err
	}
	a.Results, a.theirs = results, 0
	if more := theirs(whole); len(more) > len(results) {
		a.Results = more
	}
	switch {
	case !a.Durability.Both:
	case !whole:
		a.say(reasonBehind)
	case len(results) > 0:
		a.say(a.n.Peer.HasRow(ctx, results[len(results)-1].ID, last).Reason)
	}
	return nil
}

// Renew lets the answer keep its results while it is being written, and marked.
func (a *Answer) Renew(ctx context.Context) {
	if a.here != 0 {
		a.n.Store.Renew(a.here)
	}
	for _, n := range a.there {
		if _, err := a.n.Peer.Pull(ctx, peersync.PullCall{Do: peersync.PullRenew, Hold: n}); err != nil {
			return // it runs out
		}
	}
}

// Settle ends the answer. If it was written its results are marked as pulled.
// Else they are handed out again, but for those of a key: its client may ask
// again, and has them to itself until the hold runs out.
func (a *Answer) Settle(ctx context.Context, written bool) error {
	if !written {
		if !a.keyed {
			a.release(ctx)
		}
		return nil
	}
	missing, err := a.n.Store.MarkPulled(ctx, idsOf(a.Results))
	if err != nil { // they are handed out again, and not at once
		return err
	}
	if a.here != 0 {
		a.n.Store.Release(a.here)
	}
	if theirs := idsOf(a.Results[a.theirs:]); len(theirs) > 0 && !a.hasMark(ctx, theirs[len(theirs)-1]) { // the marks may take longer than the hold
		missing = theirs
	}
	for some := range slices.Chunk(missing, page) {
		if _, ok := a.ask(ctx, peersync.PullCall{Do: peersync.PullMark, IDs: some}); !ok {
			break // its hold runs out
		}
	}
	return nil
}

// hasMark reports whether the peer has the mark of a result, which the others of
// the answer were marked before. It waits for that as a write does.
func (a *Answer) hasMark(ctx context.Context, id jobs.ID) bool {
	_, at, _, err := a.n.Store.ResultsOf(ctx, []jobs.ID{id})
	return err == nil && at > 0 && a.n.Peer.HasRow(ctx, id, at).Both
}

// release ends the holds of the answer.
func (a *Answer) release(ctx context.Context) {
	if a.here != 0 {
		a.n.Store.Release(a.here)
	}
	for _, n := range a.there {
		if _, ok := a.ask(ctx, peersync.PullCall{Do: peersync.PullRelease, Hold: n}); !ok {
			break // they run out
		}
	}
	a.here, a.there = 0, nil
}

// Serve does this node's part of a pull at the peer.
func (n *Node) Serve(ctx context.Context, c peersync.PullCall) (peersync.PullReply, error) {
	switch c.Do {
	case peersync.PullHold:
		h, err := n.Store.Hold(ctx, c.Owner, c.Top)
		return peersync.PullReply{Hold: h.N, Results: h.Results, Last: h.Last}, err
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
		r := peersync.PullReply{Split: !known.Whole, Other: known.Whole && !slices.Equal(known.IDs, c.IDs)}
		if r.Other {
			r.IDs = known.IDs
		}
		if r.Other || c.Want {
			r.Results, _, _, err = n.Store.ResultsOf(ctx, known.IDs)
		}
		return r, err
	default:
		return peersync.PullReply{}, &wire.Refusal{Code: wire.RefusedMalformed, Detail: "a pull cannot " + c.Do}
	}
	return peersync.PullReply{}, nil
}

func idsOf(results []jobs.Result) []jobs.ID {
	ids := make([]jobs.ID, len(results))
	for i := range results {
		ids[i] = results[i].ID
	}
	return ids
}
