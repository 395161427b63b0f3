package sync

import (
	"context"
	"errors"
	"net/http"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
)

// HashQueue is a Host that serves the peer's hash workers. A node announces that with Load.Heads.
type HashQueue interface {
	// GiveWanted makes another node the home of the wanted jobs. It returns their number, and the remaining heads.
	GiveWanted(ctx context.Context, to string, f Fetch) (int, hashlease.Heads, error)
	// ReportHere applies a worker's reports without forwarding any.
	ReportHere(ctx context.Context, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error)
}

// Fetch is a request for the waiting jobs that a worker should get next.
type Fetch struct {
	Wants  []hashlease.Want `json:"wants"`
	IsIdle bool             `json:"idle,omitempty"` // no job waits at the caller
}

type fetchCall struct {
	caller
	Fetch
}

type fetchReply struct {
	Moved int             `json:"moved"`
	Last  jobs.LSeq       `json:"last"` // the moved rows are in the feed up to here
	Heads hashlease.Heads `json:"heads"`
}

// Fetch calls the peer's GiveWanted, and waits for the moved rows until ctx is done.
func (e *Engine) Fetch(ctx context.Context, f Fetch) (int, hashlease.Heads, error) {
	var out fetchReply
	err := e.net.call(ctx, callTimeout, http.MethodPost, "/peer/fetch", fetchCall{e.net.caller, f}, &out)
	if err != nil {
		if !errors.Is(err, ErrNoPeer) {
			e.mon.warn("fetch", "cannot move jobs from the peer; will retry", "err", err)
		}
		return 0, hashlease.Heads{}, err
	}
	e.mon.count.stolen.Add(int64(max(out.Moved, 0)))
	for out.Moved > 0 && err == nil && !e.ReadTo(ctx, out.Last) {
		err = ctx.Err()
	}
	return out.Moved, out.Heads, err
}

func (s *server) serveFetch(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *fetchCall) (any, error) {
		host, ok := s.host.(HashQueue)
		if !ok {
			return fetchReply{}, nil
		}
		for i := range c.Wants {
			c.Wants[i].Jobs = min(c.Wants[i].Jobs, maxSteal)
		}
		// Finish the move even if the caller has stopped waiting, or no job would ever leave a slow disk.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		defer cancel()
		moved, heads, err := host.GiveWanted(ctx, c.Node, c.Fetch)
		return fetchReply{moved, s.store.Head(), heads}, err
	})
}

type reportCall struct {
	caller
	Worker  jobs.Worker   `json:"worker"`
	Reports []jobs.Report `json:"reports"`
}

// MaxBody leaves room for a worker's largest batch.
func (*reportCall) MaxBody() int64 { return maxReply }

// Forward calls the peer's ReportHere.
func (cl *client) Forward(ctx context.Context, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error) {
	var verdicts []jobs.Verdict
	err := cl.net.call(ctx, callTimeout, http.MethodPost, "/peer/report", reportCall{cl.net.caller, w, batch}, &verdicts)
	if err == nil && len(verdicts) != len(batch) {
		err = errInvalidResponse
	}
	return verdicts, err
}

func (s *server) serveReport(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *reportCall) (any, error) {
		host, ok := s.host.(HashQueue)
		if !ok {
			return []jobs.Verdict{}, nil
		}
		for i := range c.Reports {
			if err := c.Reports[i].Check(); err != nil {
				return nil, err
			}
		}
		return host.ReportHere(ctx, c.Worker, c.Reports)
	})
}
