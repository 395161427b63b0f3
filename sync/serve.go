package sync

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

const (
	// writeTimeout bounds each write of an answer.
	writeTimeout = 2 * time.Second
	writePiece   = 16 << 10 // bytes of one write
	// echoAge is how long a reply waits that could only move the cursor past
	// the requester's own rows: one for each would cost a request a commit.
	echoAge = 100 * time.Millisecond
	// leaseAge is how long a request waits before it gets a reply that has only leases. On a busy
	// node a short job ends sooner, and then costs the peer one write instead of two.
	leaseAge = 20 * time.Millisecond

	mediaFrames = "application/x-workmanager-frames"
)

var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Handler returns the routes between nodes, all below /peer/.
func (e *Engine) Handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, serve := range e.routes() {
		mux.HandleFunc(pattern, serve)
	}
	return mux
}

func (e *Engine) routes() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		"GET /peer/changes":     e.serveChanges,
		"POST /peer/content":    e.serveBlob,
		"POST /peer/wake":       e.serveWake,
		"POST /peer/admit":      e.serveAdmit,
		"POST /peer/claim":      e.serveClaim,
		"POST /peer/dispatch":   e.serveDispatch,
		"POST /peer/runs":       e.serveRuns,
		"POST /peer/query":      e.serveQuery,
		"POST /peer/gc":         e.serveFloor,
		"POST /peer/steal":      e.serveSteal,
		"POST /peer/leased":     e.serveLeased,
		"POST /peer/consume":    e.serveConsume,
		"POST /peer/pull":       e.servePull,
		"POST /peer/summary":    e.serveSummary,
		"POST /peer/quarantine": e.serveQuarantine,
		"GET /peer/jobs/{id}":   e.serveFind,
	}
}

// Patterns returns the patterns of the routes between nodes.
func Patterns() []string { return slices.Sorted(maps.Keys((*Engine)(nil).routes())) }

// checkCertificate rejects a request over TLS whose certificate does not belong to the claimed node.
// The server that mounts Handler must have verified that the certificate belongs to this pair.
func checkCertificate(r *http.Request, node string) *wire.Refusal {
	if r.TLS == nil {
		return nil
	}
	name := ""
	if len(r.TLS.VerifiedChains) > 0 {
		name = r.TLS.VerifiedChains[0][0].Subject.CommonName
	}
	if name == "" || name != node {
		return wire.Refusef(wire.RefusedStranger, "the certificate is for node %q, not node %q", name, node)
	}
	return nil
}

// refusalStatus returns the HTTP status of a refusal.
func refusalStatus(code string) int {
	switch code {
	case wire.RefusedProto:
		return http.StatusUpgradeRequired
	case wire.RefusedStopping:
		return http.StatusServiceUnavailable
	case wire.RefusedMalformed:
		return http.StatusBadRequest
	}
	return http.StatusConflict
}

// writeError responds with a refusal, or with 500 for an internal error.
func (e *Engine) writeError(w http.ResponseWriter, err error) {
	r, ok := errors.AsType[*wire.Refusal](err)
	status := http.StatusInternalServerError
	switch {
	case ok:
		status = refusalStatus(r.Code)
	case jobs.CodeOf(err) == jobs.CodeStopping:
		r, status = wire.Refusef(wire.RefusedStopping, "this node is stopping"), http.StatusServiceUnavailable
	default:
		e.warn("peer-error", "request from the peer failed", "err", err)
		r = wire.Refusef("internal", "internal error")
	}
	body := wire.EncodeRefusal(r)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(body) // the peer may have disconnected
}

// admit refuses a request that is malformed or does not come from the peer.
func (e *Engine) admit(r *http.Request, id wire.Identity, malformed error) error {
	if malformed != nil {
		return e.refuse(wire.Refusef(wire.RefusedMalformed, "%v", malformed))
	}
	if no := checkCertificate(r, id.Node); no != nil {
		return e.refuse(no)
	}
	if no := e.rejectTwin(id); no != nil {
		return no
	}
	return nil
}

// serveChanges serves GET /peer/changes: at once if there is news for the
// requester, otherwise when there is, with heartbeats meanwhile.
func (e *Engine) serveChanges(w http.ResponseWriter, r *http.Request) {
	req, err := wire.DecodeRequest(r.URL.Query())
	if err = e.admit(r, req.Identity, err); err != nil {
		e.writeError(w, err)
		return
	}
	if err := e.recordRequest(r.Context(), req); err != nil { // even if this node is stopping: the request confirms rows
		e.writeError(w, err)
		return
	}
	if e.stopping() {
		e.writeError(w, wire.Refusef(wire.RefusedStopping, "this node is stopping"))
		return
	}
	e.countRequest(1)
	defer e.countRequest(-1)
	a := answer{e: e, w: w, rc: http.NewResponseController(w), buf: frameBuffers.Get().(*[]byte)}
	defer frameBuffers.Put(a.buf)
	w.Header().Set("Content-Type", mediaFrames)
	if err := a.run(r.Context(), req); err != nil {
		if r.Context().Err() != nil {
			e.connectionLost()
		} else {
			e.warn("peer-answer", "response to the peer interrupted", "err", err)
		}
		panic(http.ErrAbortHandler) // the reply is incomplete, and its end must not look complete
	}
}

// answer is one response to a request for changes.
type answer struct {
	e     *Engine
	w     http.ResponseWriter
	rc    *http.ResponseController
	buf   *[]byte
	hello bool // sent
}

func (a *answer) run(ctx context.Context, req wire.Request) error {
	e := a.e
	parked := time.Now()
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	leasesDue := time.NewTimer(leaseAge)
	defer leasesDue.Stop()
	for {
		age := time.Since(parked)
		news, wake := e.hasNews(req, age)
		if last := age >= req.Wait || age >= echoAge && e.canAdvance(req); news || last || e.stopping() {
			reply, err := e.read(ctx, req)
			if err != nil {
				return err
			}
			return a.finish(&reply, req.Schema)
		}
		if !a.hello && age >= leaseAge { // a busy node has news sooner, and then needs only one write
			h := e.hello()
			if err := a.send(wire.AppendHello((*a.buf)[:0], &h)); err != nil {
				return err
			}
			a.hello = true
		}
		select {
		case <-wake:
		case <-leasesDue.C:
		case <-tick.C:
			h := wire.Heartbeat{Head: e.store.Head(), Now: e.now(), Load: e.loadOf()}
			if err := a.send(wire.AppendHeartbeat((*a.buf)[:0], &h)); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-e.net.stop:
		}
	}
}

// finish sends the hello if still unsent, the rows and the end. A floor that rose meanwhile is sent
// with the next reply. schema is the requester's.
func (a *answer) finish(r *wire.Reply, schema int) error {
	b := (*a.buf)[:0]
	if !a.hello {
		b = wire.AppendHello(b, &r.Hello)
	}
	for i := range r.Rows {
		row := wire.ForSchema(r.Rows[i], schema)
		b = wire.AppendRow(b, &row)
	}
	b = wire.AppendEnd(b, &r.End)
	if !a.hello { // spares both nodes the final chunk
		a.w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	}
	return a.send(b)
}

func (a *answer) send(b []byte) error {
	*a.buf = b
	for len(b) > 0 {
		n := min(len(b), writePiece)
		_ = a.rc.SetWriteDeadline(time.Now().Add(writeTimeout)) // not supported over a pipe
		if _, err := a.w.Write(b[:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return a.rc.Flush()
}

// hasNews reports whether there is something for a request of the given age, and returns the
// channel that is closed at the next news.
func (e *Engine) hasNews(req wire.Request, age time.Duration) (bool, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.wake == nil {
		e.wake = make(chan struct{})
	}
	news := e.news
	if age < leaseAge {
		news = e.urgent
	}
	good := e.state.theirs == req.Cursor && req.Cursor.Boot != (jobs.ID{})
	return !good || e.ackToken > e.ackedToken || req.Cursor.Refilling() || e.newsFor != req.Boot || news > req.Cursor.At, e.wake
}

// canAdvance reports whether the requester's cursor could advance, over its own rows.
func (e *Engine) canAdvance(req wire.Request) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tail.last > req.Cursor.At
}

// countRequest counts the peer's open requests.
func (e *Engine) countRequest(n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.state.openRequests += n
	if n < 0 {
		e.state.theirsAt = e.now()
	}
}

// connectionLost records that the peer's connection ended during a reply.
func (e *Engine) connectionLost() {
	e.updateState(func(time.Time) {
		if e.state.openRequests <= 1 { // otherwise the peer has sent another request
			e.state.hasRequested = false
		}
	})
}

// stopping reports whether Run is ending.
func (e *Engine) stopping() bool {
	select {
	case <-e.net.stop:
		return true
	default:
		return false
	}
}

func (e *Engine) serveFloor(w http.ResponseWriter, r *http.Request) {
	req, err := wire.DecodeFloorRequest(r.Body)
	if err = e.admit(r, req.Identity, err); err != nil {
		e.writeError(w, err)
		return
	}
	reply, err := e.AcceptFloor(r.Context(), req)
	if err != nil {
		e.writeError(w, err)
		return
	}
	writeBody(w, wire.EncodeFloorReply(reply))
}

func writeBody(w http.ResponseWriter, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body) // the peer may have disconnected
}
