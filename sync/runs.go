package sync

import (
	"context"
	"net/http"
	"time"

	"workmanager/jobs"
)

// Runs is a node's view of the heartbeats of "workmanager run" processes. Heartbeats are kept only in
// memory, and so are exchanged outside the replication feed.
type Runs struct {
	Now       time.Time            `json:"now"` // by the sender's clock, like all times in Recent
	Recent    []jobs.Invocation    `json:"recent,omitempty"`
	Cancelled []jobs.InvocationKey `json:"cancelled,omitempty"`
}

// MaxBody returns the size limit of an encoded Runs.
func (Runs) MaxBody() int64 { return 32 << 20 }

type runsCall struct {
	caller
	Runs
}

// ExchangeRuns sends this node's Runs and returns the peer's.
func (cl *client) ExchangeRuns(ctx context.Context, ours Runs) (theirs Runs, err error) {
	err = cl.net.call(ctx, callTimeout, http.MethodPost, "/peer/runs", runsCall{cl.net.caller, ours}, &theirs)
	return theirs, err
}

func (s *server) serveRuns(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(_ context.Context, c *runsCall) (any, error) {
		if s.dispatcher == nil {
			return nil, errNoDispatcher
		}
		return s.dispatcher.ExchangeRuns(c.Runs), nil
	})
}
