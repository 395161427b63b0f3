package sync

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"workmanager/jobs"
)

// A consuming pull delivers each result to a client once. This file has the calls between the nodes; package pull
// makes the decisions. A key is a client's idempotency key: a repeated pull gets the same results.

// consumeTimeout bounds the peer's response time during a consuming pull.
const consumeTimeout = 1200 * time.Millisecond

// PullTopic is the topic of the query by which a node that is behind refers a pull to its peer.
const PullTopic = "pull"

// The calls of a consuming pull.
const (
	PullHold    = "hold"     // creates a hold: reserves for one response up to Top results of jobs whose home is the peer
	PullHoldIDs = "hold-ids" // creates a hold of IDs at a peer that is behind; the reply lists those that were free
	PullRenew   = "renew"    // extends a hold
	PullRelease = "release"  // ends a hold
	PullNote    = "note"     // records IDs as the results for Key
	PullMark    = "mark"     // records that IDs were delivered to a client
)

// PullCall is one call of a consuming pull.
type PullCall struct {
	Do    string
	Owner string // restricts the results to this owner's jobs
	Top   int
	Hold  uint64
	Key   string
	IDs   []jobs.ID
	Want  bool // with PullNote: return the results even if Key had none recorded before
	// Rivals has, with PullHold, the ascending completion times of the caller's results, in Unix microseconds. Only
	// results that are among the oldest Top of both nodes are held.
	Rivals []int64
	// CanStandIn, with PullHold, lets a peer that is behind hold nothing.
	CanStandIn bool
}

// PullReply is the response to a PullCall.
type PullReply struct {
	Hold    uint64
	Results []jobs.Result // the reserved results, or the results recorded for the key
	Last    jobs.LSeq     // the highest position of the reserved rows in the peer's feed
	// Other means that different results, listed in IDs, were already recorded for the key.
	Other bool
	IDs   []jobs.ID
	// IsBehind means that the caller should deliver the peer's results from its own copy, once it has read up to Last.
	IsBehind bool
}

type pullBody struct {
	caller
	Do     string  `json:"do"`
	Owner  string  `json:"owner,omitempty"`
	Top    int     `json:"top,omitempty"`
	Hold   uint64  `json:"hold,omitempty"`
	Key    string  `json:"key,omitempty"`
	IDs    []byte  `json:"ids,omitempty"` // 16 bytes each
	Want   bool    `json:"want,omitempty"`
	Rivals []int64 `json:"rivals,omitempty"`

	CanStandIn bool `json:"stand_in,omitempty"`
}

// MaxBody leaves room for all IDs of a key: 100,000 results take 2 MB.
func (*pullBody) MaxBody() int64 { return maxReply }

type pullReplyBody struct {
	Hold    uint64       `json:"hold,omitempty"`
	Results []resultBody `json:"results,omitempty"`
	Last    jobs.LSeq    `json:"last,omitempty"`
	Other   bool         `json:"other,omitempty"`
	IDs     []byte       `json:"ids,omitempty"` // 16 bytes each

	IsBehind bool `json:"behind,omitempty"`
}

// Pull performs the peer's part of a consuming pull. The error wraps ErrNoPeer if the peer is
// unreachable or times out; the reservations then expire shortly.
func (cl *client) Pull(ctx context.Context, c PullCall) (PullReply, error) {
	in := pullBody{cl.net.caller, c.Do, c.Owner, c.Top, c.Hold, c.Key, packIDs(c.IDs), c.Want, c.Rivals, c.CanStandIn}
	var out pullReplyBody
	if err := cl.net.call(ctx, consumeTimeout, http.MethodPost, "/peer/pull", in, &out); err != nil {
		if !errors.Is(err, ErrNoPeer) {
			cl.mon.warn("pull", "pull failed at the peer; returning this node's results only", "do", c.Do, "err", err)
		}
		return PullReply{}, err
	}
	results, err := decodeResults(out.Results)
	return PullReply{out.Hold, results, out.Last, out.Other, unpackIDs(out.IDs), out.IsBehind}, err
}

func (s *server) servePull(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *pullBody) (any, error) {
		in := PullCall{Do: c.Do, Owner: c.Owner, Top: max(c.Top, 0), Hold: c.Hold, Key: c.Key, Want: c.Want, IDs: unpackIDs(c.IDs), Rivals: c.Rivals, CanStandIn: c.CanStandIn}
		out, err := s.host.PullHere(ctx, in)
		if err != nil {
			return nil, err
		}
		if out.IsBehind {
			out.Last = s.out.newestToSend()
		}
		return pullReplyBody{out.Hold, encodeResults(out.Results), out.Last, out.Other, packIDs(out.IDs), out.IsBehind}, nil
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

// HoldingPeer returns the peer's name if it is connected, or "".
func (e *Engine) HoldingPeer() string {
	if !e.Connected() {
		return ""
	}
	return e.Peer().Node
}

// ReadTo waits up to AckTimeout until this node has read the peer's feed up to l, and reports whether it has.
func (e *Engine) ReadTo(ctx context.Context, l jobs.LSeq) bool {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(e.ackTimeout); ; {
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

type resultBody struct {
	ID         jobs.ID `json:"id"`
	Value      []byte  `json:"value"`
	Iterations uint64  `json:"iterations"`
	DoneAt     int64   `json:"done_at"` // microseconds
}

// Results is a list of results that is encoded as in the other calls.
type Results []jobs.Result

// MarshalJSON implements json.Marshaler.
func (r Results) MarshalJSON() ([]byte, error) { return json.Marshal(encodeResults(r)) }

// UnmarshalJSON implements json.Unmarshaler.
func (r *Results) UnmarshalJSON(text []byte) (err error) {
	var bodies []resultBody
	if err := json.Unmarshal(text, &bodies); err != nil {
		return err
	}
	*r, err = decodeResults(bodies)
	return err
}

func decodeResults(wire []resultBody) ([]jobs.Result, error) {
	results := make([]jobs.Result, 0, len(wire))
	for _, r := range wire {
		v := jobs.Result{ID: r.ID, Iterations: r.Iterations, DoneAt: time.UnixMicro(r.DoneAt).UTC()}
		if len(r.Value) != len(v.Value) {
			return nil, fmt.Errorf("%w: %w", ErrNoPeer, errInvalidResponse)
		}
		copy(v.Value[:], r.Value)
		results = append(results, v)
	}
	return results, nil
}

func encodeResults(found []jobs.Result) []resultBody {
	out := make([]resultBody, 0, len(found))
	for i := range found {
		v := &found[i]
		out = append(out, resultBody{v.ID, v.Value[:], v.Iterations, v.DoneAt.UnixMicro()})
	}
	return out
}
