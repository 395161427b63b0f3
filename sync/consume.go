package sync

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// The peer's part of a consuming pull. Package pull makes the decisions.

// consumeTimeout bounds how long the peer may take to respond during a consuming pull.
const consumeTimeout = 1200 * time.Millisecond

// The calls of a consuming pull.
const (
	PullHold    = "hold"    // reserves up to Top results of the peer's home for one response
	PullRenew   = "renew"   // extends that hold
	PullRelease = "release" // ends that hold
	PullNote    = "note"    // records that the key has received IDs
	PullMark    = "mark"    // records that IDs have reached a client
)

// PullCall is one call of a consuming pull.
type PullCall struct {
	Do    string
	Owner string // only results of its jobs
	Top   int
	Hold  uint64
	Key   string
	IDs   []jobs.ID
	Want  bool // with PullNote: return the results, even if the key has received no others
}

// PullReply is the response to a PullCall.
type PullReply struct {
	Hold    uint64
	Results []jobs.Result // reserved, or those that the key has received
	Last    jobs.LSeq     // the newest lseq of the reserved rows, at the peer
	// Other means that the key has received other results before: IDs. Split means that
	// it has received some from each node, which does not know those of the other.
	Other, Split bool
	IDs          []jobs.ID
}

type wirePull struct {
	caller
	Do    string `json:"do"`
	Owner string `json:"owner,omitempty"`
	Top   int    `json:"top,omitempty"`
	Hold  uint64 `json:"hold,omitempty"`
	Key   string `json:"key,omitempty"`
	IDs   []byte `json:"ids,omitempty"` // 16 bytes each
	Want  bool   `json:"want,omitempty"`
}

// MaxBody allows for the list of a key: 100,000 results are 2 MB.
func (*wirePull) MaxBody() int64 { return maxReply }

type wirePulled struct {
	Hold    uint64       `json:"hold,omitempty"`
	Results []wireResult `json:"results,omitempty"`
	Last    jobs.LSeq    `json:"last,omitempty"`
	Other   bool         `json:"other,omitempty"`
	Split   bool         `json:"split,omitempty"`
	IDs     []byte       `json:"ids,omitempty"` // as above
}

// Pull calls the peer for its part of a consuming pull. It returns ErrNoPeer,
// wrapped, if the peer cannot be reached, or did not respond in time: results
// that it holds are then released soon. A peer that does not support holds
// marks results at once, and supports no other call.
func (e *Engine) Pull(ctx context.Context, c PullCall) (PullReply, error) {
	if !e.Holds() {
		if c.Do != PullHold {
			return PullReply{}, ErrNoPeer
		}
		results, err := e.Consume(ctx, c.Top, "", false)
		return PullReply{Results: results}, err
	}
	in := wirePull{e.caller(), c.Do, c.Owner, c.Top, c.Hold, c.Key, packIDs(c.IDs), c.Want}
	var out wirePulled
	if err := e.call(ctx, consumeTimeout, http.MethodPost, "/peer/pull", in, &out); err != nil {
		if !errors.Is(err, ErrNoPeer) {
			e.warn("pull", "the peer failed its part of a pull: returning this node's results only", "do", c.Do, "err", err)
		}
		return PullReply{}, err
	}
	results, err := resultsOf(out.Results)
	return PullReply{out.Hold, results, out.Last, out.Other, out.Split, unpackIDs(out.IDs)}, err
}

func (e *Engine) servePull(w http.ResponseWriter, r *http.Request) {
	serveCall(e, w, r, func(c *wirePull) caller { return c.caller }, func(ctx context.Context, c *wirePull) (any, error) {
		in := PullCall{Do: c.Do, Owner: c.Owner, Top: max(c.Top, 0), Hold: c.Hold, Key: c.Key, Want: c.Want, IDs: unpackIDs(c.IDs)}
		out, err := e.host.PullHere(ctx, in)
		if err != nil {
			return nil, err
		}
		return wirePulled{out.Hold, wireResults(out.Results), out.Last, out.Other, out.Split, packIDs(out.IDs)}, nil
	})
}

func packIDs(ids []jobs.ID) []byte {
	raw := make([]byte, 0, 16*len(ids))
	for _, id := range ids {
		raw = append(raw, id[:]...)
	}
	return raw
}

func unpackIDs(raw []byte) []jobs.ID {
	ids := make([]jobs.ID, 0, len(raw)/16)
	for ; len(raw) >= 16; raw = raw[16:] {
		ids = append(ids, jobs.ID(raw[:16]))
	}
	return ids
}

// Holds reports whether the peer can hold results for a response of this node:
// an earlier release marks them at once.
func (e *Engine) Holds() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.hello.Schema >= wire.SchemaHold
}

// HasRow waits, like a write, until the peer has the row with this node's lseq l.
func (e *Engine) HasRow(ctx context.Context, id jobs.ID, l jobs.LSeq) jobs.Durability {
	w := e.Expect([]jobs.ID{id})
	e.Stands(w, 0, l)
	return e.Await(ctx, w, jobs.AckDefault)[0]
}

// ReadTo waits as long until this node has read the peer's feed up to l.
func (e *Engine) ReadTo(ctx context.Context, l jobs.LSeq) bool {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(e.cfg.AckTimeout); ; {
		if e.hasRead(l) {
			return true
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
		if !time.Now().Before(deadline) {
			return false
		}
	}
}

func (e *Engine) hasRead(l jobs.LSeq) bool {
	c := e.store.Reading().Cursor
	e.mu.Lock()
	defer e.mu.Unlock()
	return c.Boot == e.peer.hello.Boot && c.Covers(l)
}

// First reports whether this node's decision wins when both decide at the same
// time: its name is the smaller.
func (e *Engine) First() bool { return e.cfg.Node < e.store.Reading().Peer }

// consumeCall hands out results of the peer's home and marks them at once, as
// releases before wire.SchemaHold do: if its response is lost, so are they. With
// Again it returns only results that the key has received before.
type consumeCall struct {
	caller
	Top   int    `json:"top"`
	Key   string `json:"key,omitempty"`
	Again bool   `json:"again,omitempty"`
	Owner string `json:"owner,omitempty"` // only of its jobs
}

type consumed struct {
	Results []wireResult `json:"results"`
}

type wireResult struct {
	ID         jobs.ID `json:"id"`
	Value      []byte  `json:"value"`
	Iterations uint64  `json:"iterations"`
	DoneAt     int64   `json:"done_at"` // microseconds
}

// Consume hands out results of the home of a peer that does not support Holds,
// which marks them as pulled. It returns ErrNoPeer, wrapped, if the peer cannot
// be reached: results that it may have marked are then handed out again only
// for the same key. If ctx sees one owner's jobs only, so do the results, and a
// peer that does not support owners is not called.
func (e *Engine) Consume(ctx context.Context, top int, key string, again bool) ([]jobs.Result, error) {
	var out consumed
	owner := jobs.ViewOf(ctx)
	if owner != "" {
		e.mu.Lock()
		knows := e.peer.hello.Schema >= wire.SchemaOwner
		e.mu.Unlock()
		if !knows {
			return nil, ErrNoPeer
		}
	}
	if err := e.call(ctx, consumeTimeout, http.MethodPost, "/peer/consume", consumeCall{e.caller(), top, key, again, owner}, &out); err != nil {
		return nil, err
	}
	return resultsOf(out.Results)
}

func (e *Engine) serveConsume(w http.ResponseWriter, r *http.Request) {
	serveCall(e, w, r, func(c *consumeCall) caller { return c.caller }, func(ctx context.Context, c *consumeCall) (any, error) {
		if c.Owner != "" {
			ctx = jobs.WithView(ctx, c.Owner)
		}
		found, err := e.host.ConsumeHere(ctx, max(c.Top, 0), c.Key, c.Again)
		if err != nil {
			return nil, err
		}
		return consumed{Results: wireResults(found)}, nil
	})
}

func resultsOf(wire []wireResult) ([]jobs.Result, error) {
	results := make([]jobs.Result, 0, len(wire))
	for _, r := range wire {
		v := jobs.Result{ID: r.ID, Iterations: r.Iterations, DoneAt: time.UnixMicro(r.DoneAt).UTC()}
		if len(r.Value) != len(v.Value) {
			return nil, fmt.Errorf("%w: %w", ErrNoPeer, errGarbage)
		}
		copy(v.Value[:], r.Value)
		results = append(results, v)
	}
	return results, nil
}

func wireResults(found []jobs.Result) []wireResult {
	out := make([]wireResult, 0, len(found))
	for i := range found {
		v := &found[i]
		out = append(out, wireResult{v.ID, v.Value[:], v.Iterations, v.DoneAt.UnixMicro()})
	}
	return out
}
