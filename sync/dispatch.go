package sync

import (
	"context"
	"net/http"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// A job of a kind has no home: either node leases it, and the lease travels with its row. So
// that both do not give the same one, the node whose name sorts first settles their claims.
// While they are apart each does as it likes, and a job may run twice.

// Dispatcher is the part of a node that leases jobs of kinds, as its peer calls it.
type Dispatcher interface {
	// Claim returns for each claim whether it is the first.
	Claim(claims []jobs.Claim) []bool
	// Exchange takes the peer's Dispatch and returns this node's.
	Exchange(ctx context.Context, theirs Dispatch) (Dispatch, error)
	// ExchangeRuns takes the peer's Runs and returns this node's.
	ExchangeRuns(theirs Runs) Runs
}

// Dispatch is what the peer needs to know of a node's leasing beside the rows.
type Dispatch struct {
	TicketKeys [][]byte           `json:"ticket_keys"`
	Workers    []jobs.WorkerOffer `json:"workers,omitempty"`
	Room       int64              `json:"room"`                 // for contents, in bytes
	TakesRuns  bool               `json:"takes_runs,omitempty"` // the node supports ExchangeRuns
}

// SetDispatcher must be called before the engine serves, or never.
func (e *Engine) SetDispatcher(d Dispatcher) { e.dispatcher = d }

type claimCall struct {
	caller
	Claims []jobs.Claim `json:"claims"`
}

type dispatchCall struct {
	caller
	Dispatch
}

func (dispatchCall) MaxBody() int64 { return 8 << 20 }

// Claim returns for each claim whether the peer lets it pass; nil if the peer has no say, or
// does not answer.
func (e *Engine) Claim(ctx context.Context, claims []jobs.Claim) (first []bool) {
	if len(claims) == 0 || !e.Connected() || e.cfg.Node < e.store.Reading().Peer || jobs.Broken(jobs.RuleClaimAtPeer) {
		return nil
	}
	if err := e.call(ctx, stealTimeout, http.MethodPost, "/peer/claim", claimCall{e.caller(), claims}, &first); err != nil || len(first) != len(claims) {
		return nil
	}
	return first
}

// Exchange sends this node's Dispatch and returns the peer's.
func (e *Engine) Exchange(ctx context.Context, ours Dispatch) (theirs Dispatch, err error) {
	err = e.call(ctx, stealTimeout, http.MethodPost, "/peer/dispatch", dispatchCall{e.caller(), ours}, &theirs)
	return theirs, err
}

var errNoDispatcher = wire.Refusef(wire.RefusedMalformed, "this node leases no jobs of kinds")

func (e *Engine) serveClaim(w http.ResponseWriter, r *http.Request) {
	serveCall(e, w, r, func(c *claimCall) caller { return c.caller }, func(_ context.Context, c *claimCall) (any, error) {
		if e.dispatcher == nil {
			return nil, errNoDispatcher
		}
		return e.dispatcher.Claim(c.Claims), nil
	})
}

func (e *Engine) serveDispatch(w http.ResponseWriter, r *http.Request) {
	serveCall(e, w, r, func(c *dispatchCall) caller { return c.caller }, func(ctx context.Context, c *dispatchCall) (any, error) {
		if e.dispatcher == nil {
			return nil, errNoDispatcher
		}
		return e.dispatcher.Exchange(ctx, c.Dispatch)
	})
}
