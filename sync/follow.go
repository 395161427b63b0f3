package sync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/sync/wire"
)

const (
	stepInterval = 50 * time.Millisecond
	dialTimeout  = time.Second
	backoffMin   = 50 * time.Millisecond
	backoffMax   = time.Second
	// longestReply bounds a request even while data flows: the long poll, plus a chunk over a slow
	// line.
	longestReply = 2 * time.Minute
	// emptyReplies is how many responses may arrive at once without anything
	// new before the next request is delayed.
	emptyReplies = 20
)

// network is the network state of Run and Handler.
type network struct {
	client  *http.Client
	kick    chan struct{} // capacity 1: the peer is reachable, send a request now
	wanted  chan struct{} // capacity 1: there may be a blob to fetch
	fetched chan struct{} // capacity 1: a blob has arrived; notify the peer
	stop    chan struct{} // closed when Run ends
	copies  chan packet
	out     outbox
}

// packet is one datagram of gossip.
type packet struct {
	node string
	data []byte
}

func (w *network) init(e *Engine) {
	dial := &net.Dialer{Timeout: dialTimeout, KeepAlive: 5 * time.Second}
	w.client = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, Transport: &http.Transport{
		DialContext: dial.DialContext, MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute, DisableCompression: true,
		DialTLSContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return e.cfg.Dial(ctx, addr, e.peerName())
		},
	}}
	w.kick, w.stop = make(chan struct{}, 1), make(chan struct{})
	w.wanted, w.fetched = make(chan struct{}, 1), make(chan struct{}, 1)
	w.copies = make(chan packet, 256)
	w.out.init()
}

// followNow makes the follower send a request at once.
func (e *Engine) followNow() { signal(e.net.kick) }

// signal wakes the loop that reads a channel of capacity 1.
func signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default: // it is about to
	}
}

// target returns the address of the peer's API, "" if it is not known yet.
func (e *Engine) target() string {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if m := e.twins.movedTo; m != nil && e.twins.peerResponded && !e.twins.confirmed[m.Boot] && !e.isOtherBootActive(m.Boot, now) {
		e.setPeerAddr(m)
	}
	return e.peer.api
}

// url returns the URL of a route of the peer.
func (e *Engine) url(addr, path string) string {
	if e.cfg.Dial != nil {
		return "https://" + addr + path
	}
	return "http://" + addr + path
}

// peerName returns the name of the present or last peer, "" if there never was
// one.
func (e *Engine) peerName() string {
	if known := e.store.Reading().Peer; known != "" {
		return known
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.name
}

// follow reads the peer's feed until ctx ends.
func (e *Engine) follow(ctx context.Context) {
	backoff := backoffMin
	empty := 0
	for ctx.Err() == nil {
		if addr := e.target(); addr != "" {
			asked, before, head := e.now(), e.store.Reading().Cursor, e.store.Head()
			err := e.followOnce(ctx, addr)
			if err == nil {
				backoff = backoffMin
				if e.store.Reading().Cursor != before || e.store.Head() != head || e.now().Sub(asked) >= stepInterval {
					empty = 0
				} else if empty++; empty > emptyReplies {
					_ = ctxtime.Sleep(ctx, backoffMin)
				}
				continue
			}
			if ctx.Err() != nil {
				return
			}
			e.requestFailed(addr, err)
			if e.ExclusionReason() != "" {
				return
			}
			if errors.Is(err, errNotStored) { // after a longer pause the peer would seem to be down
				backoff = heartbeatInterval
			}
		}
		t := time.NewTimer(backoff*8/10 + rand.N(backoff*4/10))
		select {
		case <-t.C:
			backoff = min(2*backoff, backoffMax)
		case <-e.net.kick:
			backoff = backoffMin
		case <-ctx.Done():
		}
		t.Stop()
	}
}

// fetched is a reply, or the error if there is none.
type fetched struct {
	req   wire.Request
	reply wire.Reply
	err   error
}

// followOnce sends a request and commits the reply. While more follows, the next chunk is requested
// during the commit.
func (e *Engine) followOnce(ctx context.Context, addr string) error {
	got := e.fetch(ctx, addr, e.Ask())
	for {
		if got.err != nil {
			return got.err
		}
		var next chan fetched
		if got.reply.End.More {
			next = make(chan fetched, 1)
			e.effectsDelivered(got.req) // or the next request would repeat them, and the newer ones would wait
			ahead := e.Ask()
			ahead.Ahead, ahead.Durable = true, ahead.Cursor
			if ahead.Cursor != got.req.Cursor {
				return fmt.Errorf("%w: the cursor has moved", errGarbage)
			}
			c, err := chunkOf(got.req, &got.reply)
			if err != nil {
				return e.Take(context.WithoutCancel(ctx), got.req, got.reply) // Take returns the error
			}
			ahead.Cursor = c.Next
			go func() { next <- e.fetch(ctx, addr, ahead) }()
		}
		err := e.Take(context.WithoutCancel(ctx), got.req, got.reply)
		if next == nil {
			return err
		}
		got = <-next
		if err != nil {
			return err
		}
		got.req.Ahead, got.req.Durable = false, jobs.Cursor{} // all earlier chunks are committed by now
	}
}

// requestFailed updates the state of the peer after a failed request.
func (e *Engine) requestFailed(addr string, err error) {
	r, refused := errors.AsType[*wire.Refusal](err)
	if !refused || r.Code != wire.RefusedSameNode && r.Code != wire.RefusedTwin { // no objection to the name of this node
		e.mu.Lock()
		e.endTwinCheck("")
		e.mu.Unlock()
	}
	switch {
	case refused && r.Code == wire.RefusedStopping, errors.Is(err, syscall.ECONNREFUSED):
		e.Refused()
	case refused && r.Code == wire.RefusedTwin:
		e.exclude(r)
		return
	case refused && r.Code == wire.RefusedSameNode:
		e.startTwinCheck()
		return
	case refused && r.Code == wire.RefusedStranger && !e.isDiscoveryOverdue(): // a pair that is just forming
		return
	case refused:
		e.mu.Lock()
		e.peer.refused = r.Error()
		e.mu.Unlock()
		e.warn("refused-"+r.Code, "the peer rejects this node", "at", addr, "reason", r.Error())
		return
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		e.Lost()
	}
	e.log.Debug("request to the peer failed", "at", addr, "err", err)
	if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, io.EOF) {
		e.warn("follow", "cannot read the peer's feed; will retry", "at", addr, "err", err)
	}
}

// fetch requests one chunk and reads the reply.
func (e *Engine) fetch(ctx context.Context, addr string, asked wire.Request) (f fetched) {
	ctx, cancel := context.WithTimeout(ctx, longestReply)
	defer cancel()
	var silent atomic.Bool
	watchdog := time.AfterFunc(e.silence(), func() { silent.Store(true); cancel() })
	defer watchdog.Stop()
	f.req = asked
	f.reply, f.err = e.get(ctx, addr, asked, func() { watchdog.Reset(e.silence()) })
	if f.err != nil && silent.Load() {
		f.err = errSilent
	}
	return f
}

func (e *Engine) get(ctx context.Context, addr string, asked wire.Request, heard func()) (wire.Reply, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.url(addr, "/peer/changes?"+wire.EncodeRequest(asked).Encode()), nil)
	if err != nil {
		return wire.Reply{}, fmt.Errorf("request changes: %w", err)
	}
	resp, err := e.net.client.Do(req)
	if err != nil {
		return wire.Reply{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return wire.Reply{}, readRefusal(resp)
	}
	return e.readReply(ctx, resp.Body, heard)
}

var errSilent = errors.New("the peer timed out")

// silence is how long a request may receive nothing before it is cancelled.
func (e *Engine) silence() time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	return silentGone * time.Duration(e.state.patience)
}

// readRefusal reads why a request was rejected.
func readRefusal(resp *http.Response) error {
	r, err := wire.DecodeRefusal(resp.Body)
	if err != nil {
		return fmt.Errorf("the peer responded with %s", resp.Status)
	}
	return &wire.Refusal{Code: clipText(r.Code), Detail: clipText(r.Detail)}
}

// clipText bounds how much a peer can write into our log.
func clipText(s string) string { return s[:min(len(s), 300)] }

// maxReplyRows bounds the rows accepted from one reply, whatever was requested.
const maxReplyRows = 4 * wire.MaxChunkRows

var frameReaders = sync.Pool{New: func() any { return wire.NewFrameReader(nil) }}

// readReply reads a reply to its end.
func (e *Engine) readReply(ctx context.Context, body io.Reader, heard func()) (wire.Reply, error) {
	var reply wire.Reply
	var rows wire.RowDecoder
	frames := frameReaders.Get().(*wire.FrameReader)
	defer frameReaders.Put(frames)
	frames.Reset(body)
	greeted := false
	bad := func(err error) (wire.Reply, error) {
		if ctx.Err() == nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, syscall.ECONNRESET) {
			e.mu.Lock()
			e.count.badFrames++
			e.mu.Unlock()
		}
		return wire.Reply{}, err
	}
	for {
		kind, payload, err := frames.Next()
		if err != nil {
			return bad(err)
		}
		heard()
		if !greeted && kind != wire.KindHello {
			return bad(fmt.Errorf("%w: frame %d before the hello", errGarbage, kind))
		}
		switch kind {
		case wire.KindHello:
			if reply.Hello, err = wire.DecodeHello(payload); err == nil {
				greeted, err = true, e.recordHello(ctx, &reply.Hello)
				if err != nil {
					return wire.Reply{}, err
				}
			}
		case wire.KindRow:
			var row jobs.Row
			if row, err = rows.Decode(payload); err == nil {
				if len(reply.Rows) == cap(reply.Rows) { // append would grow it in many small steps
					reply.Rows = slices.Grow(reply.Rows, max(3*len(reply.Rows), 16))
				}
				if reply.Rows = append(reply.Rows, row); len(reply.Rows) > maxReplyRows {
					err = fmt.Errorf("%w: more than %d rows", errGarbage, maxReplyRows)
				}
			}
		case wire.KindHeartbeat:
			var h wire.Heartbeat
			if h, err = wire.DecodeHeartbeat(payload); err == nil {
				e.recordHeartbeat(h)
			}
		case wire.KindEnd:
			if reply.End, err = wire.DecodeEnd(payload); err == nil {
				if _, err := io.Copy(io.Discard, io.LimitReader(body, 1)); err != nil { // so that the connection can be reused
					return wire.Reply{}, err
				}
				return reply, nil
			}
		}
		if err != nil {
			return bad(err)
		}
	}
}
