package sync

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"workmanager/jobs"
)

// Leases of hash jobs are not replicated, so listing the peer's leases takes a call to the peer.

// LeasedPage is a page of leased jobs, ordered by ID. If More is set, the page covers
// the IDs up to Until, and may still have fewer jobs than requested.
type LeasedPage struct {
	Jobs  []jobs.View
	Until jobs.ID
	More  bool
}

// Leaser is a node that lists its leased jobs. LeasedHere returns the leased jobs among ids. If ids is empty, it returns
// up to limit leased jobs whose IDs are greater than the argument "after".
type Leaser interface {
	LeasedHere(ctx context.Context, ids []jobs.ID, after jobs.ID, limit int) (LeasedPage, error)
}

const maxLeased = 10_000

type leasedCall struct {
	caller
	IDs   []jobs.ID `json:"ids,omitempty"`
	After jobs.ID   `json:"after"`
	Most  int       `json:"most"`
}

type leasedReply struct {
	Jobs  []foundJob `json:"jobs"`
	Until jobs.ID    `json:"until"`
	More  bool       `json:"more,omitempty"`
}

// Leased lists the jobs that the peer has leased; see Leaser.
func (cl *client) Leased(ctx context.Context, ids []jobs.ID, after jobs.ID, limit int) (LeasedPage, error) {
	var r leasedReply
	err := cl.net.call(ctx, findTimeout, http.MethodPost, "/peer/leased", leasedCall{cl.net.caller, ids, after, limit}, &r)
	if err != nil {
		return LeasedPage{}, err
	}
	p := LeasedPage{Jobs: make([]jobs.View, len(r.Jobs)), Until: r.Until, More: r.More}
	for i, f := range r.Jobs {
		p.Jobs[i], err = f.view(cl.now())
		if err != nil {
			return LeasedPage{}, fmt.Errorf("%w: %w", ErrNoPeer, err)
		}
	}
	return p, nil
}

func (s *server) serveLeased(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *leasedCall) (any, error) {
		host, ok := s.host.(Leaser)
		if !ok {
			return leasedReply{}, nil
		}
		p, err := host.LeasedHere(ctx, c.IDs, c.After, max(1, min(c.Most, maxLeased)))
		if err != nil {
			return nil, err
		}
		p.Jobs = slices.DeleteFunc(p.Jobs, func(v jobs.View) bool { return v.Kind != "" }) // a program job's lease is in its row
		out := leasedReply{Jobs: make([]foundJob, len(p.Jobs)), Until: p.Until, More: p.More}
		for i, v := range p.Jobs {
			out.Jobs[i] = encodeFoundJob(v, s.now())
		}
		return out, nil
	})
}
