package sync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/sync/wire"
)

const (
	stepInterval = 50 * time.Millisecond
	dialTimeout  = time.Second
	backoffMin   = 50 * time.Millisecond
	backoffMax   = time.Second
	// maxReplyDuration bounds the duration of a request even while data flows. It allows for the long poll, plus the transfer of
	// one chunk over a slow link.
	maxReplyDuration = 2 * time.Minute
	// maxReplyPause is how long a reply that has begun may send no frame. Cancelling it discards the rows so far, so a
	// link that pauses often would never deliver a chunk. This limit does not delay a failover; see state.Tick.
	maxReplyPause = 5 * time.Second
	// firstFrameMargin lets the feed flow at a round trip of deadSilenceLimit. It still leaves time to replace a dead
	// connection before cutOffSilenceLimit.
	firstFrameMargin = 300 * time.Millisecond
	// maxEmptyReplies is how many immediate responses without new data are tolerated before the next request is delayed.
	maxEmptyReplies = 20
)

// follower sends the core's requests over HTTP: for the peer's feed, and for a new floor.
type follower struct {
	core  *core
	net   *transport
	peer  *peerView
	store Store
	mon   *monitor
	now   func() time.Time
	wake  chan struct{} // capacity 1: the peer is reachable, send a request now

	cancelReply atomic.Pointer[context.CancelCauseFunc] // cancels the latest reply whose hello was recorded
}

// followNow makes the follower send a request at once.
func (f *follower) followNow() { signal(f.wake) }

// noticeBoot is called with the boot of each request of the peer. The feed of a restarted peer is read at once, since
// the peer stays behind until this node has stopped deciding alone.
func (f *follower) noticeBoot(boot jobs.ID) {
	cancel := f.cancelReply.Load() // before isNewBoot, so that a reply of the new boot is never cancelled
	if !f.peer.isNewBoot(boot) {
		return
	}
	if cancel != nil { // after a power loss, nothing else closes the connection to the previous boot
		(*cancel)(errPeerRestarted)
	}
	f.followNow()
}

// signal wakes the loop that reads a channel of capacity 1.
func signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// follow reads the peer's feed until ctx ends.
func (f *follower) follow(ctx context.Context) {
	backoff := backoffMin
	emptyCount := 0
	lastFallback := ""

	for ctx.Err() == nil {
		if addr := f.peer.peerAddr(); addr != "" {
			if fallback := f.peer.fallbackAddr(addr); fallback != lastFallback {
				lastFallback = fallback
				f.net.client.CloseIdleConnections() // they are pooled by name, and lead to the previous address
			}

			sentAt, before, head := f.now(), f.store.Reading().Cursor, f.store.Head()
			err := f.followOnce(ctx, addr)
			if err == nil {
				backoff = backoffMin
				emptyCount++
				if f.store.Reading().Cursor != before || f.store.Head() != head || f.now().Sub(sentAt) >= stepInterval {
					emptyCount = 0
				} else if emptyCount > maxEmptyReplies {
					_ = ctxtime.Sleep(ctx, backoffMin)
				}
				continue
			}

			if ctx.Err() != nil {
				return
			}
			f.requestFailed(addr, err)
			if f.peer.ExclusionReason() != "" {
				return
			}
			if errors.Is(err, errNotStored) { // retry soon: a longer pause would make this node consider the peer down
				backoff = heartbeatInterval
			}
		}

		t := time.NewTimer(backoff*8/10 + rand.N(backoff*4/10))
		select {
		case <-t.C:
			backoff = min(2*backoff, backoffMax)
		case <-f.wake:
			backoff = backoffMin
		case <-ctx.Done():
		}
		t.Stop()
	}
}

// fetchResult is a request for one chunk, with its reply or error.
type fetchResult struct {
	req     wire.Request
	reply   wire.Reply
	err     error
	took    time.Duration
	isProbe bool // see chunkSizer
}

// followOnce sends a request and commits the reply. As long as the feed has more rows, it requests the next chunk during the
// commit.
func (f *follower) followOnce(ctx context.Context, addr string) error {
	sizer := chunkSizer{oldRows: wire.MaxChunkRows, lastLocal: f.core.out.newestToSend()}
	got := f.fetch(ctx, addr, f.core.Ask())
	maxRows := got.req.Rows // 1 after a failed commit; it grows by steps, since a full disk may fit only small chunks
	for {
		if got.err != nil {
			return got.err
		}

		var next chan fetchResult
		if got.reply.End.More {
			next = make(chan fetchResult, 1)
			f.core.effectsDelivered(got.req) // otherwise the next request would repeat them, and delay newer effects
			prefetch := f.core.Ask()
			prefetch.Ahead, prefetch.Durable = true, prefetch.Cursor
			if prefetch.Cursor != got.req.Cursor {
				return fmt.Errorf("%w: the cursor has moved", errInvalidResponse)
			}
			c, err := chunkOf(got.req, &got.reply)
			if err != nil {
				return f.core.Take(context.WithoutCancel(ctx), got.req, got.reply) // Take returns the error
			}
			prefetch.Cursor = c.Next

			rows, isProbe := sizer.next(f.now(), &c, f.core.out.newestToSend())
			maxRows = min(2*maxRows, wire.MaxChunkRows)
			prefetch.Rows = min(prefetch.Rows, rows, maxRows)
			go func() {
				result := f.fetch(ctx, addr, prefetch)
				result.isProbe = isProbe
				next <- result
			}()
		}

		began := f.now()
		err := f.core.Take(context.WithoutCancel(ctx), got.req, got.reply)
		if next == nil {
			return err
		}
		took := f.now().Sub(began)
		sizer.record(len(got.reply.Rows), max(got.took, took), got.isProbe) // fetches and commits overlap

		// After a slow commit, discard the prefetched chunk: it may claim to end a feed that has grown since.
		isNextOutdated := took >= stallTimeout
		got = <-next
		if err != nil || isNextOutdated {
			return err
		}
		got.req.Ahead, got.req.Durable = false, jobs.Cursor{} // all earlier chunks are committed by now
	}
}

// requestFailed updates the state of the peer after a failed request.
func (f *follower) requestFailed(addr string, err error) {
	r, refused := errors.AsType[*wire.Refusal](err)
	if !refused || !slices.Contains([]string{wire.RefusedSameNode, wire.RefusedTwin}, r.Code) { // the peer has not rejected this node's name
		f.peer.passTwinCheck()
	}

	switch {
	case refused && r.Code == wire.RefusedStopping, errors.Is(err, syscall.ECONNREFUSED):
		f.core.Refused()
	case refused && r.Code == wire.RefusedTwin:
		f.peer.exclude(r)
		return
	case refused && r.Code == wire.RefusedSameNode:
		f.peer.startTwinCheck()
		return
	case refused && r.Code == wire.RefusedStranger && !f.peer.isDiscoveryOverdue(): // the pair is still forming
		return
	case refused:
		f.peer.recordRefusal(r)
		f.mon.warn("refused-"+r.Code, "the peer rejects this node", "at", addr, "reason", r.Error())
		return
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		f.core.Lost()
	}

	f.mon.log.Debug("request to the peer failed", "at", addr, "err", err)
	if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, io.EOF) {
		f.mon.warn("follow", "cannot read the peer's feed; will retry", "at", addr, "err", err)
	}
}

// fetch requests one chunk and reads the reply.
func (f *follower) fetch(ctx context.Context, addr string, request wire.Request) (got fetchResult) {
	ctx, release := context.WithTimeout(ctx, maxReplyDuration)
	defer release()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(f.peer.idleTimeout(), func() { cancel(errPeerTimeout) })
	defer watchdog.Stop()

	got.req = request
	began := f.now()
	got.reply, got.err = f.get(ctx, addr, request, func() {
		watchdog.Reset(max(f.peer.idleTimeout(), maxReplyPause))
		f.cancelReply.Store(&cancel)
	})
	got.took = f.now().Sub(began)
	if got.err != nil && ctx.Err() != nil {
		got.err = context.Cause(ctx)
	}
	return got
}

func (f *follower) get(ctx context.Context, addr string, request wire.Request, onFrame func()) (wire.Reply, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, f.net.url(addr, "/peer/changes?"+wire.EncodeRequest(request).Encode()), nil)
	if err != nil {
		return wire.Reply{}, fmt.Errorf("request changes: %w", err)
	}

	resp, err := f.net.client.Do(req)
	if err != nil {
		return wire.Reply{}, err
	}
	if resp.Header.Get("Content-Type") != mediaFrames {
		defer f.net.switchAddr(addr) // once the connection is idle
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return wire.Reply{}, readRefusal(resp)
	}
	return f.readReply(ctx, resp.Body, onFrame)
}

var (
	errPeerTimeout   = errors.New("the peer timed out")
	errPeerRestarted = errors.New("the peer has restarted")
)

// maxReplyRows bounds the rows accepted from one reply, whatever was requested.
const maxReplyRows = 4 * wire.MaxChunkRows

var frameReaders = sync.Pool{New: func() any { return wire.NewFrameReader(nil) }}

// readReply reads a reply to its end, and calls onFrame after it has recorded each earlier frame. Of several hellos,
// the last counts.
func (f *follower) readReply(ctx context.Context, body io.Reader, onFrame func()) (wire.Reply, error) {
	var reply wire.Reply
	var rows wire.RowDecoder
	frames := frameReaders.Get().(*wire.FrameReader)
	defer frameReaders.Put(frames)
	frames.Reset(body)
	hasHello := false

	fail := func(err error) (wire.Reply, error) {
		if ctx.Err() == nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, syscall.ECONNRESET) {
			f.mon.count.badFrames.Add(1)
		}
		return wire.Reply{}, err
	}

	for {
		kind, payload, err := frames.Next()
		if err != nil {
			return fail(err)
		}
		if !hasHello && kind != wire.KindHello {
			return fail(fmt.Errorf("%w: frame %d before the hello", errInvalidResponse, kind))
		}

		switch kind {
		case wire.KindHello:
			if reply.Hello, err = wire.DecodeHello(payload); err == nil {
				hasHello, err = true, f.core.recordHello(ctx, &reply.Hello)
				if err != nil {
					f.core.yieldIfTooOld(reply.Hello.Node, err)
					return wire.Reply{}, err
				}
			}
		case wire.KindRow:
			f.peer.recordFrame()
			var row jobs.Row
			if row, err = rows.Decode(payload); err == nil {
				if len(reply.Rows) == cap(reply.Rows) { // append would grow it in many small steps
					reply.Rows = slices.Grow(reply.Rows, max(3*len(reply.Rows), 16))
				}
				reply.Rows = append(reply.Rows, row)
				if len(reply.Rows) > maxReplyRows {
					err = fmt.Errorf("%w: more than %d rows", errInvalidResponse, maxReplyRows)
				}
			}
		case wire.KindHeartbeat:
			var h wire.Heartbeat
			if h, err = wire.DecodeHeartbeat(payload); err == nil {
				f.peer.recordHeartbeat(h)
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
			return fail(err)
		}
		onFrame()
	}
}

// proposeFloor runs one round of raising the floor, if one is due.
func (f *follower) proposeFloor(ctx context.Context) error {
	req, ok, err := f.core.ProposeFloor(ctx)
	if err != nil || !ok {
		return err
	}

	addr := f.peer.peerAddr()
	ctx, cancel := context.WithTimeout(ctx, floorTimeout)
	defer cancel()
	hr, err := http.NewRequestWithContext(ctx, http.MethodPost, f.net.url(addr, "/peer/gc"), bytes.NewReader(wire.EncodeFloorRequest(req)))
	if err != nil {
		return fmt.Errorf("propose a floor: %w", err)
	}

	resp, err := f.net.client.Do(hr)
	if err != nil {
		return fmt.Errorf("propose a floor: %w", err)
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return readRefusal(resp)
	}
	reply, err := wire.DecodeFloorReply(resp.Body)
	if err != nil {
		return fmt.Errorf("propose a floor: %w", err)
	}

	for {
		done, err := f.core.FinishFloor(ctx, reply)
		if done || err != nil {
			return err
		}
		if ctxtime.Sleep(ctx, stepInterval) != nil {
			return wire.Refusef(wire.RefusedRound, "the peer's newest jobs did not arrive in time")
		}
	}
}
