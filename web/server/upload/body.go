// Package upload streams request bodies of any size through small buffers, in every encoding
// that PUT /enqueue accepts. A hash job's data is hashed and discarded; a program job's input is
// passed to a Store. Errors are *jobs.Error values meant for the client.
package upload

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"workmanager/jobs"
)

// Time and memory limits per body.
const (
	// Idle is the longest stall allowed. A body also times out when it falls this far behind Rate,
	// so a very slow client cannot hold a connection forever.
	Idle = 30 * time.Second
	// Rate is the minimum average rate, in bytes per second.
	Rate = 1 << 10
	// DrainTimeout limits the time spent discarding an unread body.
	DrainTimeout = 500 * time.Millisecond
	drainBytes   = 4 << 20
	// AnswerTimeout is the write timeout for the response to a slow upload.
	AnswerTimeout = 2 * time.Minute

	// deadlineStep is the minimum interval between updates of the read deadline.
	deadlineStep = time.Second

	Small           = 4 << 10  // the size of a small buffer, used for bodies that fit in one
	largeBufferSize = 64 << 10 // buffer size for all other bodies
)

var (
	smallBuffers = sync.Pool{New: func() any { return new([Small]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeBufferSize]byte) }}
)

// Pool opens a server's request bodies.
type Pool struct {
	stopping context.Context //nolint:containedctx // of the server
}

// NewPool returns a Pool. Once stopping is done, reads fail with the context's cause.
func NewPool(stopping context.Context) *Pool { return &Pool{stopping: stopping} }

// Meter charges body bytes to the sender's rate limit. Charge returns how long to wait before
// the next read.
type Meter interface {
	Charge(n int) time.Duration
}

// Body reads a request body and enforces its size limit and deadlines. Errors are sticky.
type Body struct {
	pool   *Pool
	r      io.Reader
	rc     *http.ResponseController
	length int64         // Content-Length, or -1 if unknown
	max    int64         // size limit
	idle   time.Duration // longest stall allowed
	rate   int64         // minimum average rate, or 0 for none
	// perLine makes idle the time limit for a whole line rather than for a stall.
	perLine      bool
	meter        Meter
	disconnected <-chan struct{} // closed when the client disconnects

	onRead  func(n int) // see Observe
	onClose func()

	head        [256]byte // the first bytes, for Warning
	rawFallback bool      // the body was labelled urlencoded, but was read as raw bytes

	n             int64 // bytes read so far
	started       time.Time
	deadlineSetAt time.Time     // when the deadline was last set
	waited        time.Duration // time blocked in Read since LineMoved, if perLine
	unregister    func() bool   // cancels the call of Interrupt that is due when the server stops; may be nil
	mu            sync.Mutex    // guards the fields below, and deadline updates
	closed        bool          // after Close, the deadline must not be changed
	interrupted   bool          // Interrupt was called
	abortErr      error         // the argument of Abort
	err           error
}

// Open returns r's body, limited to max bytes. A larger Content-Length is rejected before any
// read. The Body uses rc to set deadlines until Close.
func (p *Pool) Open(rc *http.ResponseController, r *http.Request, max int64, meter Meter) (*Body, error) {
	b := &Body{pool: p, r: r.Body, rc: rc, length: r.ContentLength, max: max, idle: Idle, rate: Rate, meter: meter, disconnected: r.Context().Done()}
	if b.length > max {
		return nil, b.tooLarge()
	}
	if b.length < 0 || b.length > Small {
		b.unregister = context.AfterFunc(p.stopping, b.Interrupt)
	}
	return b, nil
}

// OpenLines returns r's body as a stream of unlimited length in which each line must arrive
// within idle. The caller marks line boundaries with LineMoved.
func (p *Pool) OpenLines(rc *http.ResponseController, r *http.Request, idle time.Duration, meter Meter) *Body {
	b := &Body{pool: p, r: r.Body, rc: rc, length: -1, max: 1 << 62, idle: idle, perLine: true, meter: meter, disconnected: r.Context().Done()}
	if r.ContentLength > 0 {
		b.length = r.ContentLength
	}
	b.unregister = context.AfterFunc(p.stopping, b.Interrupt)
	return b
}

// SetIdle sets the longest stall allowed. Call SetIdle before the first Read.
func (b *Body) SetIdle(d time.Duration) { b.idle = d }

// Observe makes Read call onRead with the number of bytes read, and Close call onClose.
func (b *Body) Observe(onRead func(n int), onClose func()) { b.onRead, b.onClose = onRead, onClose }

// Read implements io.Reader.
func (b *Body) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	now := time.Now()
	b.updateDeadline(now)
	n, err := b.r.Read(p)

	if b.n < int64(len(b.head)) {
		copy(b.head[b.n:], p[:n])
	}
	b.n += int64(n)
	if b.onRead != nil {
		b.onRead(n)
	}
	if b.perLine {
		b.waited += time.Since(now)
	}
	if b.meter != nil && n > 0 {
		if wait := b.meter.Charge(n); wait > 0 && err == nil && b.n <= b.max {
			b.throttle(wait)
		}
	}

	switch {
	case b.n > b.max:
		b.err = b.tooLarge()
		return 0, b.err
	case err == io.EOF:
		b.err = io.EOF
		b.Close()
		if n > 0 {
			return n, nil
		}
		return 0, io.EOF
	case err != nil:
		b.err = b.clientError(err)
		return n, b.err
	}
	return n, nil
}

// throttle delays a sender that exceeds its rate limit. The delay does not count towards the
// body's deadlines.
func (b *Body) throttle(d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	began := time.Now()
	select {
	case <-t.C:
	case <-b.disconnected:
	case <-b.pool.stopping.Done(): // the next Read returns the error
	}
	spent := time.Since(began)
	b.started = b.started.Add(spent)
	b.deadlineSetAt = time.Time{}
}

// LineMoved resets the line timeout at the start or end of a line.
func (b *Body) LineMoved() { b.waited = 0 }

// updateDeadline sets the read deadline to idle from now, or earlier if the body would fall
// below the minimum rate.
func (b *Body) updateDeadline(now time.Time) {
	if b.started.IsZero() {
		b.started = now
	} else if now.Sub(b.deadlineSetAt) < deadlineStep {
		return
	}
	b.deadlineSetAt = now

	end := now.Add(b.idle)
	if b.perLine {
		end = now.Add(b.idle - b.waited) // only time blocked in Read counts
	}
	if b.rate > 0 {
		if due := b.started.Add(b.idle + time.Duration(b.n/b.rate)*time.Second); due.Before(end) {
			end = due
		}
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.interrupted {
		end = expiredDeadline
	}
	_ = b.rc.SetReadDeadline(end) // not supported in tests without a connection
}

// Close clears the read deadline, which would otherwise cancel a long poll. If the body was not
// read to EOF, the remainder gets DrainTimeout instead. Close must be called before the handler
// returns, and is idempotent.
func (b *Body) Close() {
	if b.onClose != nil {
		b.onClose()
		b.onClose = nil
	}
	if b.unregister != nil {
		b.unregister()
		b.unregister = nil
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.closed = true
	if b.started.IsZero() {
		return
	}

	var end time.Time
	if b.err != io.EOF {
		end = time.Now().Add(DrainTimeout)
	}
	if b.n > Small && time.Since(b.started) > Idle {
		_ = b.rc.SetWriteDeadline(time.Now().Add(AnswerTimeout)) // the original deadline may be about to pass
	}
	_ = b.rc.SetReadDeadline(end) // not supported in tests without a connection
}

// Drain discards up to drainBytes so that the connection can be reused, and reports whether it
// reached EOF.
func (b *Body) Drain() bool {
	b.idle, b.deadlineSetAt, b.perLine = DrainTimeout, time.Time{}, false
	_, _ = io.CopyN(io.Discard, b, drainBytes) // the error stays in b
	return b.err == io.EOF
}

// Interrupt makes the current and all later reads fail. Any goroutine may call Interrupt.
func (b *Body) Interrupt() { b.Abort(nil) }

// Abort is like Interrupt, but reads fail with err unless that is nil.
func (b *Body) Abort(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.interrupted, b.abortErr = true, err
	if !b.closed {
		_ = b.rc.SetReadDeadline(expiredDeadline)
	}
}

// expiredDeadline is a time in the past, which makes a blocked read fail at once.
var expiredDeadline = time.Unix(1, 0)

func (b *Body) tooLarge() error {
	if b.length > b.max {
		return TooLarge("the body has %d bytes, over the limit of %d", b.length, b.max)
	}
	return TooLarge("the body has more than %d bytes, which is the limit", b.max)
}

// clientError converts a read error into a message for the client.
func (b *Body) clientError(err error) error {
	var timeout net.Error
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		if b.pool.stopping.Err() != nil {
			return context.Cause(b.pool.stopping)
		}

		b.mu.Lock()
		defer b.mu.Unlock()
		if b.abortErr != nil {
			return b.abortErr
		}
		if b.perLine {
			return jobs.Errorf(jobs.CodeTimeout, "no complete line was received within %v, the limit for a batch", b.idle)
		}
		return jobs.Errorf(jobs.CodeTimeout, "the body arrived too slowly: %d bytes in %v; it may pause for %v and must average %d bytes per second",
			b.n, time.Since(b.started).Round(time.Millisecond), b.idle, b.rate)
	case errors.Is(err, io.ErrUnexpectedEOF) && b.length >= 0:
		return jobs.Errorf(jobs.CodeMalformed, "the body ended after %d of its %d bytes", b.n, b.length)
	}
	return jobs.Errorf(jobs.CodeMalformed, "the connection broke after %d bytes of the body", b.n)
}

// withBuffer calls f with a pooled buffer sized for the body.
func (b *Body) withBuffer(f func(buf []byte) error) error {
	if b.length >= 0 && b.length <= Small {
		buf := smallBuffers.Get().(*[Small]byte)
		defer smallBuffers.Put(buf)
		return f(buf[:])
	}
	buf := largeBuffers.Get().(*[largeBufferSize]byte)
	defer largeBuffers.Put(buf)
	return f(buf[:])
}
