package sync

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/sync/wire"
)

const (
	// writeTimeout bounds each write of a response. It outlasts any pause of the link that the reader tolerates.
	writeTimeout  = maxReplyPause + 2*time.Second
	maxWriteBytes = 16 << 10 // bytes of one write
	// echoDelay is the delay of a reply that would only move the cursor past the requester's own rows. Replying at once would cost
	// one request per commit.
	echoDelay = 100 * time.Millisecond
	// leaseDelay is how long a reply is held back if its only new rows report that jobs were leased. On a busy
	// node a short job ends within that time, so the peer writes its row once instead of twice.
	leaseDelay = 20 * time.Millisecond

	mediaFrames = "application/x-workmanager-frames"
)

var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

// server checks the peer's HTTP requests and passes each to the part that answers it. The handler of a
// call is next to the method that sends the call.
type server struct {
	core        *core
	out         *outbound
	pair        *pairing
	peer        *peerView
	repairer    *repairer
	quarantines *quarantineSharer
	store       Store
	blobs       Contents // nil if the store keeps no blobs
	host        Host
	mon         *monitor
	now         func() time.Time
	follower    *follower
	reads       readTracker

	dispatcher Dispatcher              // may be nil
	queries    map[string]QueryHandler // by topic
	stop       chan struct{}           // closed by Stop
}

// Handler returns the routes between nodes, all below /peer/.
func (e *Engine) Handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, serve := range e.server.routes() {
		mux.HandleFunc(pattern, serve)
	}
	return mux
}

func (s *server) routes() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		"GET /peer/changes":     s.serveChanges,
		"POST /peer/content":    s.serveBlob,
		"POST /peer/wake":       s.serveWake,
		"POST /peer/admit":      s.serveAdmit,
		"POST /peer/order":      s.serveOrder,
		"POST /peer/claim":      s.serveClaim,
		"POST /peer/dispatch":   s.serveDispatch,
		"POST /peer/runs":       s.serveRuns,
		"POST /peer/query":      s.serveQuery,
		"POST /peer/gc":         s.serveFloor,
		"POST /peer/fetch":      s.serveFetch,
		"POST /peer/report":     s.serveReport,
		"POST /peer/leased":     s.serveLeased,
		"POST /peer/pull":       s.servePull,
		"POST /peer/summary":    s.serveSummary,
		"POST /peer/quarantine": s.serveQuarantine,
		"GET /peer/jobs/{id}":   s.serveFind,
	}
}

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
func (s *server) writeError(w http.ResponseWriter, err error) {
	r, ok := errors.AsType[*wire.Refusal](err)
	status := http.StatusInternalServerError
	switch {
	case ok:
		status = refusalStatus(r.Code)
	case jobs.CodeOf(err) == jobs.CodeStopping:
		r, status = wire.Refusef(wire.RefusedStopping, "this node is stopping"), http.StatusServiceUnavailable
	default:
		s.mon.warn("peer-error", "request from the peer failed", "err", err)
		r = wire.Refusef("internal", "internal error")
	}
	body := wire.EncodeRefusal(r)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(body) // the peer may have disconnected
}

// admit refuses a request that is malformed or does not come from the peer.
func (s *server) admit(r *http.Request, id wire.Identity, malformed error) error {
	if malformed != nil {
		return s.mon.refuse(wire.Refusef(wire.RefusedMalformed, "%v", malformed))
	}
	if refusal := checkCertificate(r, id.Node); refusal != nil {
		return s.mon.refuse(refusal)
	}
	if refusal := s.peer.rejectTwin(id); refusal != nil {
		return refusal
	}
	return nil
}

// serveChanges serves GET /peer/changes as a long poll: it replies as soon as there are new rows for the requester, and sends
// heartbeats until then.
func (s *server) serveChanges(w http.ResponseWriter, r *http.Request) {
	req, err := wire.DecodeRequest(r.URL.Query())
	if err = s.admit(r, req.Identity, err); err != nil {
		s.writeError(w, err)
		return
	}

	if err := s.core.recordRequest(r.Context(), req); err != nil { // even when stopping, because the request confirms rows
		s.core.yieldIfTooOld(req.Node, err)
		s.writeError(w, err)
		return
	}
	if s.isStopping() {
		s.writeError(w, wire.Refusef(wire.RefusedStopping, "this node is stopping"))
		return
	}

	s.follower.noticeBoot(req.Boot)
	s.out.countRequest(1)
	defer s.out.countRequest(-1)

	a := feedResponse{s: s, w: w, rc: http.NewResponseController(w), buf: frameBuffers.Get().(*[]byte)}
	defer frameBuffers.Put(a.buf)

	w.Header().Set("Content-Type", mediaFrames)
	if err := a.run(r.Context(), req); err != nil {
		if r.Context().Err() != nil {
			s.core.connectionLost()
		} else {
			s.mon.warn("peer-answer", "response to the peer interrupted", "err", err)
		}
		panic(http.ErrAbortHandler) // the reply is incomplete, and its end must not look complete
	}
}

// feedResponse writes one response to a request for changes.
type feedResponse struct {
	s           *server
	w           http.ResponseWriter
	rc          *http.ResponseController
	buf         *[]byte
	isHelloSent bool // keepAlive has sent a hello
}

func (a *feedResponse) run(ctx context.Context, req wire.Request) error {
	s := a.s
	startedAt := time.Now()
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	leasesDue := time.NewTimer(leaseDelay)
	defer leasesDue.Stop()

	for {
		age := time.Since(startedAt)
		isDue, wake := s.out.shouldReply(req, age)
		isEchoDue := age >= echoDelay && s.out.canAdvance(req)
		if isDue || isEchoDue || age >= req.Wait || s.isStopping() {
			reply, err := a.build(ctx, req)
			if err != nil {
				return err
			}
			return a.finish(&reply)
		}

		// The hello is delayed because a busy node has new rows within leaseDelay, and then sends both in one write.
		if !a.isHelloSent && age >= leaseDelay {
			if err := a.keepAlive(); err != nil {
				return err
			}
		}

		select {
		case <-wake:
		case <-leasesDue.C:
		case <-tick.C:
			if err := a.keepAlive(); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-s.stop:
		}
	}
}

// build reads the reply. If that is slow, it sends frames meanwhile, so that the peer keeps waiting.
func (a *feedResponse) build(ctx context.Context, req wire.Request) (wire.Reply, error) {
	if a.s.reads.isStuck() { // further reads would pile up
		return wire.Reply{}, errReadStuck
	}
	stop := a.startKeepAlive()
	defer stop()
	end := a.s.reads.begin()
	defer end()
	return a.s.core.read(ctx, req)
}

// startKeepAlive calls keepAlive after every heartbeatInterval. The caller must not use a until it has called stop.
func (a *feedResponse) startKeepAlive() (stop func()) {
	stopping, stopped := make(chan struct{}), make(chan struct{})
	timer := time.AfterFunc(heartbeatInterval, func() { // most reads end sooner, and need no goroutine
		defer close(stopped)
		for {
			_ = a.keepAlive() // a stuck read may still end, and finish reports a broken connection
			select {
			case <-time.After(heartbeatInterval):
			case <-stopping:
				return
			}
		}
	})

	return func() {
		if !timer.Stop() {
			close(stopping)
			<-stopped
		}
	}
}

// keepAlive sends a frame without rows: first a hello, and then heartbeats.
func (a *feedResponse) keepAlive() error {
	s := a.s
	if a.isHelloSent {
		h := wire.Heartbeat{Head: s.store.Head(), Now: s.now(), Load: s.core.currentLoad()}
		return a.send(wire.AppendHeartbeat((*a.buf)[:0], &h))
	}
	h := s.core.hello()
	if err := a.send(wire.AppendHello((*a.buf)[:0], &h)); err != nil {
		return err
	}
	a.isHelloSent = true
	return nil
}

// finish sends the reply's hello, its rows and the end frame. The hello replaces any earlier one, which could not know
// Reset and LiveFrom.
func (a *feedResponse) finish(r *wire.Reply) error {
	b := wire.AppendHello((*a.buf)[:0], &r.Hello)
	for i := range r.Rows {
		b = wire.AppendRow(b, &r.Rows[i])
	}
	b = wire.AppendEnd(b, &r.End)
	if !a.isHelloSent { // the whole response is in b; a known length saves the final chunk of chunked encoding
		a.w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	}
	return a.send(b)
}

// send writes frames, unless a read is stuck.
func (a *feedResponse) send(b []byte) error {
	*a.buf = b
	if a.s.reads.isStuck() {
		return errReadStuck
	}
	for len(b) > 0 {
		n := min(len(b), maxWriteBytes)
		_ = a.rc.SetWriteDeadline(time.Now().Add(writeTimeout)) // not supported over a pipe
		if _, err := a.w.Write(b[:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return a.rc.Flush()
}

// stuckRead is how long a read of the feed may take before it counts as stuck. The node then sends no frames on any
// request. Otherwise its peer would count it as alive, and wait for rows that never come.
const stuckRead = 8 * time.Second

var errReadStuck = fmt.Errorf("a read of the database has not returned for %v; check the disk", stuckRead)

// readTracker detects reads of the feed that are stuck. A read stays stuck after the peer has cancelled its request.
type readTracker struct {
	stuck atomic.Int64 // the number of reads that are stuck
}

// begin records the start of a read. The caller must call end when the read returns.
func (t *readTracker) begin() (end func()) {
	counted := make(chan struct{})
	timer := time.AfterFunc(stuckRead, func() {
		t.stuck.Add(1)
		close(counted)
	})
	return func() {
		if !timer.Stop() {
			<-counted
			t.stuck.Add(-1)
		}
	}
}

func (t *readTracker) isStuck() bool { return t.stuck.Load() > 0 }

// isStopping reports whether Stop was called.
func (s *server) isStopping() bool {
	select {
	case <-s.stop:
		return true
	default:
		return false
	}
}

func (s *server) serveFloor(w http.ResponseWriter, r *http.Request) {
	req, err := wire.DecodeFloorRequest(r.Body)
	if err = s.admit(r, req.Identity, err); err != nil {
		s.writeError(w, err)
		return
	}

	for waited := time.Duration(0); waited < proposalWait && s.store.Reading().Cursor.At < req.Head; waited += stepInterval {
		if ctxtime.Sleep(r.Context(), stepInterval) != nil {
			return
		}
	}

	reply, err := s.core.AcceptFloor(r.Context(), req)
	if err != nil {
		s.writeError(w, err)
		return
	}

	writeBody(w, wire.EncodeFloorReply(reply))
}

func writeBody(w http.ResponseWriter, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body) // the peer may have disconnected
}

// peerCall is a request body that identifies the calling node.
type peerCall interface{ identity() wire.Identity }

// readCall decodes a call and checks the caller, or writes an error response and returns false.
func readCall[In peerCall](s *server, w http.ResponseWriter, r *http.Request) (in In, ok bool) {
	var refusal *wire.Refusal
	if err := wire.DecodeBody(r.Body, &in); err != nil {
		refusal = wire.Refusef(wire.RefusedMalformed, "%v", err)
	} else {
		refusal = s.checkCaller(r, in.identity())
	}
	if refusal != nil {
		s.writeError(w, s.mon.refuse(refusal))
	}
	return in, refusal == nil
}

// serveCall reads a call and responds with the result of f.
func serveCall[In peerCall](s *server, w http.ResponseWriter, r *http.Request, f func(context.Context, *In) (any, error)) {
	in, ok := readCall[In](s, w, r)
	if !ok {
		return
	}
	out, err := f(r.Context(), &in)
	if err != nil {
		s.writeError(w, err)
		return
	}
	body, err := json.Marshal(out)
	if err != nil {
		s.writeError(w, err)
		return
	}
	writeBody(w, body)
}

// checkCaller refuses a call that does not come from the peer.
func (s *server) checkCaller(r *http.Request, id wire.Identity) *wire.Refusal {
	refusal := checkCertificate(r, id.Node)
	if refusal == nil {
		refusal = s.pair.checkIdentity(id)
	}
	if refusal == nil {
		refusal = s.peer.rejectTwin(id)
	}
	if refusal == nil && s.store.Reading().Peer != id.Node { // only a request for the feed can make a node the peer
		refusal = wire.Refusef(wire.RefusedStranger, "node %s is not the peer of %s", id.Node, s.pair.me.Node)
	}
	return refusal
}
