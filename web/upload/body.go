// Package upload reads the body of a request that brings data: of any size, in
// any form that PUT /enqueue takes, through a small buffer. It keeps the length
// and the SHA-512 of the data, never the data itself. Every error that it
// returns is a *jobs.Error, for the sender.
package upload

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
)

// Limits on the time and the memory of one body.
const (
	// Idle is how long a body may pause. One that falls this far behind Rate ends
	// as well, so a client that drips bytes cannot hold a connection for ever.
	Idle = 30 * time.Second
	// Rate is the least mean rate of a body, in bytes a second.
	Rate = 1 << 10
	// DrainTimeout is the time for the rest of a body that is not wanted.
	DrainTimeout = 500 * time.Millisecond
	drainBytes   = 4 << 20
	// AnswerTimeout is the time for the answer after a body that took long.
	AnswerTimeout = 2 * time.Minute

	// deadlineStep is how fine the deadline follows the bytes.
	deadlineStep = time.Second

	Small     = 4 << 10  // a body up to this is read through a small buffer
	largeRead = 64 << 10 // a larger one through one of this size
	// maxLarge bounds the large buffers in use: 256 MiB of them.
	maxLarge = 4096
)

var (
	smallBuffers = sync.Pool{New: func() any { return new([Small]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeRead]byte) }}
)

// Pool bounds the memory that all bodies of a server take together.
type Pool struct {
	stopping context.Context //nolint:containedctx // of the server
	large    atomic.Int64    // large buffers in use
}

// NewPool returns a Pool whose bodies end when stopping is done, with its cause as
// their error.
func NewPool(stopping context.Context) *Pool { return &Pool{stopping: stopping} }

// Meter charges the bytes of a body to its sender, and returns how long to wait
// before more is read.
type Meter interface {
	Charge(n int) time.Duration
}

// Body reads a request's body under its limit and its deadlines. An error other
// than io.EOF is returned by every later Read too.
type Body struct {
	pool   *Pool
	r      io.Reader
	rc     *http.ResponseController
	length int64         // Content-Length, -1 if not known
	max    int64         // more bytes than this are refused
	idle   time.Duration // the longest time without a byte
	rate   int64         // the least mean rate, 0 for none
	// lined: idle bounds the time that a whole line takes, not that between bytes.
	lined bool
	meter Meter
	gone  <-chan struct{} // closed when the client has gone

	head        [256]byte // the first bytes, for Warning
	rawFallback bool      // a urlencoded body was not a form

	n       int64
	started time.Time
	set     time.Time     // when the deadline was set last
	waited  time.Duration // for bytes since a line ended or began, with lined
	undo    func() bool
	mu      sync.Mutex // guards what follows, and setting the deadline
	done    bool       // the connection is no longer ours
	cut     bool       // reading is to end now
	err     error
}

// Open returns the body of r, of at most max bytes. A Content-Length over max is
// refused before anything is read. rc controls the connection and may be used
// until the body is closed.
func (p *Pool) Open(rc *http.ResponseController, r *http.Request, max int64, meter Meter) (*Body, error) {
	b := &Body{pool: p, r: r.Body, rc: rc, length: r.ContentLength, max: max, idle: Idle, rate: Rate, meter: meter, gone: r.Context().Done()}
	if b.length > max {
		return nil, b.tooLarge()
	}
	if b.length < 0 || b.length > Small {
		b.undo = context.AfterFunc(p.stopping, b.Interrupt)
	}
	return b, nil
}

// OpenLines returns the body of r as a stream of lines, each of which may take idle.
// Its length has no limit. The caller reports each line by LineMoved.
func (p *Pool) OpenLines(rc *http.ResponseController, r *http.Request, idle time.Duration, meter Meter) *Body {
	b := &Body{pool: p, r: r.Body, rc: rc, length: -1, max: 1 << 62, idle: idle, lined: true, meter: meter, gone: r.Context().Done()}
	if r.ContentLength > 0 {
		b.length = r.ContentLength
	}
	b.undo = context.AfterFunc(p.stopping, b.Interrupt)
	return b
}

// SetIdle sets how long the body may pause. It is called before the first Read.
func (b *Body) SetIdle(d time.Duration) { b.idle = d }

// Read implements io.Reader.
func (b *Body) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	now := time.Now()
	b.arm(now)
	n, err := b.r.Read(p)
	if b.n < int64(len(b.head)) {
		copy(b.head[b.n:], p[:n])
	}
	b.n += int64(n)
	if b.lined {
		b.waited += time.Since(now)
	}
	if b.meter != nil && n > 0 {
		if wait := b.meter.Charge(n); wait > 0 && err == nil && b.n <= b.max {
			b.pause(wait)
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
		b.err = b.explain(err)
		return n, b.err
	}
	return n, nil
}

// pause delays the sender, who sends more than its share. The time does not
// count against it.
func (b *Body) pause(d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	began := time.Now()
	select {
	case <-t.C:
	case <-b.gone:
	case <-b.pool.stopping.Done(): // the next Read returns the error
	}
	spent := time.Since(began)
	b.started = b.started.Add(spent)
	b.set = time.Time{}
}

// LineMoved restarts the time of a line: one has ended, or begun.
func (b *Body) LineMoved() { b.waited = 0 }

// arm sets the read deadline: idle from now, or when the mean rate is missed.
func (b *Body) arm(now time.Time) {
	if b.started.IsZero() {
		b.started = now
	} else if now.Sub(b.set) < deadlineStep {
		return
	}
	b.set = now
	end := now.Add(b.idle)
	if b.lined {
		end = now.Add(b.idle - b.waited) // time not spent on waiting does not count
	}
	if b.rate > 0 {
		if due := b.started.Add(b.idle + time.Duration(b.n/b.rate)*time.Second); due.Before(end) {
			end = due
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cut {
		end = past
	}
	_ = b.rc.SetReadDeadline(end) // not supported in tests without a connection
}

// Close lifts the deadline, so that the wait for the answer is not cut; where
// the body has not been read to its end, its rest gets little time. It must be
// called before the handler returns, and may be called again.
func (b *Body) Close() {
	if b.undo != nil {
		b.undo()
		b.undo = nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.done {
		return
	}
	b.done = true
	if b.started.IsZero() {
		return
	}
	var end time.Time
	if b.err != io.EOF {
		end = time.Now().Add(DrainTimeout)
	}
	if b.n > Small && time.Since(b.started) > Idle {
		_ = b.rc.SetWriteDeadline(time.Now().Add(AnswerTimeout)) // the one set at the start may be near
	}
	_ = b.rc.SetReadDeadline(end) // not supported in tests without a connection
}

// Drain reads a little more of a body that is not wanted, so that its
// connection can go on, and reports whether that was all of it.
func (b *Body) Drain() bool {
	b.idle, b.set, b.lined = DrainTimeout, time.Time{}, false
	_, _ = io.CopyN(io.Discard, b, drainBytes) // the error stays in b
	return b.err == io.EOF
}

// Interrupt ends a Read that waits, and all later ones. It may be called from
// another goroutine.
func (b *Body) Interrupt() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cut = true
	if !b.done {
		_ = b.rc.SetReadDeadline(past)
	}
}

// past is a deadline that has passed.
var past = time.Unix(1, 0)

func (b *Body) tooLarge() error {
	if b.length > b.max {
		return TooLarge("the body has %d bytes, over the limit of %d", b.length, b.max)
	}
	return TooLarge("the body has more than %d bytes, which is the limit", b.max)
}

// explain returns the error for the sender when reading ended with err.
func (b *Body) explain(err error) error {
	var timeout net.Error
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		if b.pool.stopping.Err() != nil {
			return context.Cause(b.pool.stopping)
		}
		if b.lined {
			return jobs.Errorf(jobs.CodeTimeout, "no line ended for %v: a batch may not pause for longer, nor may a line take longer", b.idle)
		}
		return jobs.Errorf(jobs.CodeTimeout, "the body arrived too slowly: %d bytes in %v; it may pause for %v and must average %d bytes a second",
			b.n, time.Since(b.started).Round(time.Millisecond), b.idle, b.rate)
	case errors.Is(err, io.ErrUnexpectedEOF) && b.length >= 0:
		return jobs.Errorf(jobs.CodeMalformed, "the body ended after %d of its %d bytes", b.n, b.length)
	}
	return jobs.Errorf(jobs.CodeMalformed, "the connection broke after %d bytes of the body", b.n)
}

// through calls f with memory that fits the length of the body.
func (b *Body) through(f func(buf []byte) error) error {
	if b.length >= 0 && b.length <= Small {
		buf := smallBuffers.Get().(*[Small]byte)
		defer smallBuffers.Put(buf)
		return f(buf[:])
	}
	defer b.pool.large.Add(-1)
	if b.pool.large.Add(1) > maxLarge {
		return jobs.Errorf(jobs.CodeBusy, "%d large bodies are already being read, which is the limit", maxLarge)
	}
	buf := largeBuffers.Get().(*[largeRead]byte)
	defer largeBuffers.Put(buf)
	return f(buf[:])
}
