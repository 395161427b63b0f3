package sync

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/sync/wire"
)

// SummaryCall is the body of POST /peer/summary. Each call sets the fields of one kind of request.
type SummaryCall struct {
	caller
	Schema int   `json:"schema"`
	Floor  int64 `json:"floor"` // microseconds; rows below it are not compared
	Age    int64 `json:"age"`   // microseconds for which a row must not have changed

	Bounds  []int64        `json:"bounds,omitempty"` // requests the digest of each range between adjacent bounds
	Cut     *replica.Range `json:"cut,omitempty"`    // requests points at which to split this range
	List    *replica.Range `json:"list,omitempty"`   // requests the sum of each row in this range
	IDs     []jobs.ID      `json:"ids,omitempty"`    // requests the state of these rows
	Recount bool           `json:"recount,omitempty"`
	Adopt   [][]byte       `json:"adopt,omitempty"`  // encoded rows that replace damaged ones
	Resend  []jobs.ID      `json:"resend,omitempty"` // rows to be sent once more
	Ended   *CompareStatus `json:"ended,omitempty"`
}

// SummaryReply is the reply to a SummaryCall.
type SummaryReply struct {
	Floor    int64          `json:"floor"`             // the floor that this reply applies
	Digests  []wireDigest   `json:"digests,omitempty"` // digests of a prefix of the requested ranges
	Cuts     []int64        `json:"cuts,omitempty"`    // split points of the requested range, or of the first range if that is too large
	Sums     []wireSum      `json:"sums,omitempty"`
	Standing []wireRowState `json:"standing,omitempty"` // states for a prefix of the requested IDs
	Repaired int            `json:"repaired,omitempty"`
}

// wireDigest is a replica.Digest in JSON. The 64-bit sum is split into two halves, which any JSON parser represents exactly.
type wireDigest struct {
	Rows int64  `json:"rows"`
	Lo   uint32 `json:"lo"`
	Hi   uint32 `json:"hi"`
}

type wireSum struct {
	ID  jobs.ID `json:"id"`
	Sum uint64  `json:"sum,string"`
}

type wireRowState struct {
	Found   bool   `json:"found,omitempty"`
	Settled bool   `json:"settled,omitempty"`
	Damaged bool   `json:"damaged,omitempty"`
	Row     []byte `json:"row,omitempty"` // the encoded row, unless it is damaged
}

// standing decodes the state of a row at the peer.
func (s wireRowState) standing(id jobs.ID) (replica.Standing, error) {
	out := replica.Standing{Found: s.Found, Settled: s.Settled, Damaged: s.Damaged}
	if !s.Found || s.Damaged {
		return out, nil
	}
	var err error
	if out.Row, err = wire.DecodeRow(s.Row); err != nil {
		return out, fmt.Errorf("%w: job %s: %w", errInvalidResponse, id, err)
	}
	if out.Row.Job.ID != id {
		return out, fmt.Errorf("%w: requested job %s, got %s", errInvalidResponse, id, out.Row.Job.ID)
	}
	return out, nil
}

func (s *server) serveSummary(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *SummaryCall) (any, error) {
		return s.repairer.Summary(ctx, c)
	})
}

// Summary answers a call of the comparing peer. The error is a *Refusal if this
// node cannot be compared now, or the call is malformed.
func (rp *repairer) Summary(ctx context.Context, call *SummaryCall) (SummaryReply, error) {
	rows, ok := rp.store.(Comparer)
	r := rp.store.Reading()
	why, _ := rp.core.whyNotComparable(r)
	switch {
	case !ok:
		why = "this node's store cannot be compared"
	case call.Schema != rp.me.Schema:
		why = "the nodes run different releases"
	case call.Age < 0 || call.Age > settledAge.Microseconds() || call.Floor < 0:
		return SummaryReply{}, rp.mon.refuse(wire.Refusef(wire.RefusedMalformed, "invalid age %d or floor %d", call.Age, call.Floor))
	}

	filter, isOldEnough := rp.core.comparableRows(rp.now(), time.Duration(call.Age)*time.Microsecond, call.Floor)
	if why == "" && !isOldEnough {
		why = "this node has just started"
	}
	if why != "" {
		return SummaryReply{}, wire.Refusef(wire.RefusedRound, "%s", why)
	}

	reply := SummaryReply{Floor: wire.Micros(filter.Floor)}
	err := rp.summarize(ctx, rows, call, filter, &reply)
	return reply, err
}

func (rp *repairer) summarize(ctx context.Context, rows Comparer, call *SummaryCall, filter replica.Settled, reply *SummaryReply) error {
	switch {
	case len(call.Bounds) > 0:
		if n := len(call.Bounds); n < 2 || n > maxRangesPerCall+1 || !slices.IsSorted(call.Bounds) {
			return rp.mon.refuse(wire.Refusef(wire.RefusedMalformed, "invalid number of bounds: %d", n))
		}
		return appendDigests(ctx, rows, call.Bounds, filter, reply)
	case call.Cut != nil:
		cuts, err := rows.Cuts(ctx, *call.Cut, 0, splitParts-1)
		reply.Cuts = cuts
		return err
	case call.List != nil:
		sums, _, err := rows.Sums(ctx, *call.List, filter, maxListed)
		for _, s := range sums {
			reply.Sums = append(reply.Sums, wireSum(s))
		}
		return err
	case len(call.IDs) > 0:
		return readStandings(ctx, rows, call.IDs[:min(len(call.IDs), maxLookupRows)], filter, reply)
	case call.Ended != nil:
		rp.mu.Lock()
		defer rp.mu.Unlock()
		call.Ended.At = rp.now() // use this node's clock
		rp.last = *call.Ended
		rp.countCompared(*call.Ended, CompareStatus{})
		return nil
	}

	if len(call.Resend)+len(call.Adopt) > maxRepairs {
		return rp.mon.refuse(wire.Refusef(wire.RefusedMalformed, "too many rows to repair: %d", len(call.Resend)+len(call.Adopt)))
	}
	if call.Recount {
		if err := rows.Recount(ctx); err != nil {
			return err
		}
	}

	adopt := make([]jobs.Row, len(call.Adopt))
	for i, payload := range call.Adopt {
		var err error
		adopt[i], err = wire.DecodeRow(payload)
		if err != nil {
			return rp.mon.refuse(wire.Refusef(wire.RefusedMalformed, "%v", err))
		}
	}

	adopted, err := rp.adopt(ctx, rows, call.Boot, adopt)
	if err != nil {
		return err
	}
	sent, err := rows.Resend(ctx, call.Resend, filter.Upto)
	reply.Repaired = adopted + sent
	return err
}

// appendDigests adds the digests of as many ranges as maxSummaryRows allows. A single larger range is split or, failing that, read
// whole.
func appendDigests(ctx context.Context, rows Comparer, bounds []int64, filter replica.Settled, reply *SummaryReply) error {
	left := maxSummaryRows
	for i := range len(bounds) - 1 {
		in := replica.Range{From: bounds[i], To: bounds[i+1]}
		d, isComplete, err := rows.Digest(ctx, in, filter, left)
		if err == nil && !isComplete && i == 0 {
			if reply.Cuts, err = rows.Cuts(ctx, in, 0, splitParts-1); err != nil || len(reply.Cuts) > 0 {
				return err
			}
			d, isComplete, err = rows.Digest(ctx, in, filter, math.MaxInt)
		}
		if err != nil {
			return err
		}
		if !isComplete {
			return nil
		}

		reply.Digests = append(reply.Digests, wireDigest{d.Rows, uint32(d.Sum), uint32(d.Sum >> 32)})
		left -= int(d.Rows)
		if left <= 0 {
			return nil
		}
	}

	return nil
}

// readStandings adds the states of as many rows as maxLookupBytes allows.
func readStandings(ctx context.Context, rows Comparer, ids []jobs.ID, filter replica.Settled, reply *SummaryReply) error {
	found, err := rows.Standings(ctx, ids, filter)
	if err != nil {
		return err
	}

	size := 0
	for i := range found {
		s := &found[i]
		out := wireRowState{Found: s.Found, Settled: s.Settled, Damaged: s.Damaged}
		if s.Found && !s.Damaged {
			// Both nodes now run the same release. Unknown fields that a node kept while it ran an older release were never applied there,
			// and must not be decoded as if they had been.
			s.Row.Ext = nil
			out.Row = wire.AppendRowFields(nil, &s.Row)
		}

		size += cmp.Or(len(out.Row), 64)
		if size > maxLookupBytes && i > 0 {
			return nil
		}
		reply.Standing = append(reply.Standing, out)
	}

	return nil
}
