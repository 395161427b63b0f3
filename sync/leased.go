package sync

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"workmanager/jobs"
)

// No row records whether a chain is leased: only its home knows.

// LeasedPage is leased jobs by their IDs: all up to Until, if there are more. A
// page may have fewer than requested even then.
type LeasedPage struct {
	Jobs  []jobs.View
	Until jobs.ID
	More  bool
}

// Leaser is a Host that lists its leased jobs: those among of or, with none,
// the next that have an ID above after, at most so many.
type Leaser interface {
	LeasedHere(ctx context.Context, of []jobs.ID, after jobs.ID, most int) (LeasedPage, error)
}

// maxLeased bounds the jobs of one call.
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

// Leased returns the jobs that the peer has leased. See Leaser. For a peer of
// an earlier release it returns none.
func (e *Engine) Leased(ctx context.Context, of []jobs.ID, after jobs.ID, most int) (LeasedPage, error) {
	var r leasedReply
	err := e.call(ctx, findTimeout, http.MethodPost, "/peer/leased", leasedCall{e.caller(), of, after, most}, &r)
	if errors.Is(err, errNotThere) {
		return LeasedPage{}, nil
	}
	if err != nil {
		return LeasedPage{}, err
	}
	p := LeasedPage{Jobs: make([]jobs.View, len(r.Jobs)), Until: r.Until, More: r.More}
	for i, f := range r.Jobs {
		if p.Jobs[i], err = f.view(e.now()); err != nil {
			return LeasedPage{}, fmt.Errorf("%w: %w", ErrNoPeer, err)
		}
	}
	return p, nil
}

func (e *Engine) serveLeased(w http.ResponseWriter, r *http.Request) {
	serveCall(e, w, r, func(c *leasedCall) caller { return c.caller }, func(ctx context.Context, c *leasedCall) (any, error) {
		host, ok := e.host.(Leaser)
		if !ok {
			return leasedReply{}, nil
		}
		p, err := host.LeasedHere(ctx, c.IDs, c.After, max(1, min(c.Most, maxLeased)))
		if err != nil {
			return nil, err
		}
		p.Jobs = slices.DeleteFunc(p.Jobs, func(v jobs.View) bool { return v.Kind != "" }) // their rows tell of it
		out := leasedReply{Jobs: make([]foundJob, len(p.Jobs)), Until: p.Until, More: p.More}
		for i, v := range p.Jobs {
			out.Jobs[i] = onWire(v, e.now())
		}
		return out, nil
	})
}
