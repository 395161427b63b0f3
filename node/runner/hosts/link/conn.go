package link

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/node/runner/pool"
)

// This file turns the stdin and stdout of ssh or srun into a connection between two workmanager processes.

const (
	// Each end writes at least once per keepAliveInterval, and closes the link after timeoutTicks
	// intervals without input. Counting ticks excludes the time in which this process was stopped.
	keepAliveInterval = pool.KeepAliveInterval
	timeoutTicks      = 8
	// maxPacket bounds the payload of one packet.
	maxPacket = 1 << 20
)

var (
	errLinkTimeout = fmt.Errorf("no response for %s", timeoutTicks*keepAliveInterval)
	errClosed      = errors.New("the connection was closed")
)

// pipeConn is a net.Conn over a pair of pipes. A packet is a length, a payload and a newline. The
// newline is needed because srun holds back an incomplete line. Empty packets show that the sender is
// alive. HTTP/2 pings would not do, because on a slow network they wait behind file data.
type pipeConn struct {
	ctx   context.Context // done when the connection has ended
	close context.CancelCauseFunc

	r          *bufio.Reader
	unread     int  // unread bytes of the current payload
	isInPacket bool // the newline of the current packet is unread

	writeMu sync.Mutex // guards the next two fields
	w       io.Writer
	packet  []byte

	idleTicks         atomic.Int32
	isTimeoutDisabled atomic.Bool  // the other end is suspended, so no input is expected
	lastTick          atomic.Int64 // Unix seconds
	wokeAt            atomic.Int64 // Unix seconds at which this process continued after a stop or sleep
}

// newPipeConn starts the keepalives. The caller closes the pipes when c.ctx is done.
func newPipeConn(ctx context.Context, r *bufio.Reader, w io.Writer) *pipeConn {
	c := &pipeConn{r: r, w: w}
	c.ctx, c.close = context.WithCancelCause(ctx)
	c.lastTick.Store(time.Now().Unix())
	go c.everyTick(func() { _, _ = c.Write(nil) }) // a failed write closes c
	go c.everyTick(c.checkIdleTimeout)
	return c
}

func (c *pipeConn) everyTick(f func()) {
	ticker := time.NewTicker(keepAliveInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			f()
		case <-c.ctx.Done():
			return
		}
	}
}

func (c *pipeConn) checkIdleTimeout() {
	now := time.Now().Unix()
	if now-c.lastTick.Swap(now) >= timeoutTicks-1 {
		c.wokeAt.Store(now)
	}
	if c.idleTicks.Add(1) > timeoutTicks && !c.isTimeoutDisabled.Load() {
		c.close(errLinkTimeout)
	}
}

// hasSlept reports whether this machine has just slept for long enough to end the link.
func (c *pipeConn) hasSlept() bool {
	now := time.Now().Unix()
	return now-c.lastTick.Load() >= timeoutTicks-1 || now-c.wokeAt.Load() <= 2*timeoutTicks
}

func (c *pipeConn) Read(b []byte) (n int, err error) {
	for c.unread == 0 && err == nil {
		err = c.nextPacket()
	}
	if err == nil {
		n, err = c.r.Read(b[:min(len(b), c.unread)])
		c.unread -= n
		c.idleTicks.Store(0)
	}
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		c.close(errClosed)
	} else if err != nil {
		c.close(err)
	}
	return n, err
}

var errBadFraming = errors.New("other output is mixed into the connection")

func (c *pipeConn) nextPacket() error {
	if c.isInPacket {
		if end, err := c.r.ReadByte(); err != nil {
			return err
		} else if end != '\n' {
			return errBadFraming
		}
	}
	var length [4]byte
	if _, err := io.ReadFull(c.r, length[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n > maxPacket {
		return errBadFraming
	}
	c.unread, c.isInPacket = int(n), true
	c.idleTicks.Store(0)
	return nil
}

func (c *pipeConn) Write(b []byte) (n int, err error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	if c.ctx.Err() != nil { // a far end that is shutting down must not report its stopped jobs as failed
		return 0, errClosed
	}
	for isFirst := true; isFirst || n < len(b); isFirst = false {
		payload := b[n:min(len(b), n+maxPacket)]
		c.packet = append(append(binary.BigEndian.AppendUint32(c.packet[:0], uint32(len(payload))), payload...), '\n')
		if _, err := c.w.Write(c.packet); err != nil {
			c.close(errClosed)
			return n, err
		}
		n += len(payload)
	}
	return n, nil
}

func (c *pipeConn) Close() error {
	c.close(errClosed)
	return nil
}

func (*pipeConn) LocalAddr() net.Addr              { return &net.UnixAddr{} }
func (*pipeConn) RemoteAddr() net.Addr             { return &net.UnixAddr{} }
func (*pipeConn) SetDeadline(time.Time) error      { return nil }
func (*pipeConn) SetReadDeadline(time.Time) error  { return nil }
func (*pipeConn) SetWriteDeadline(time.Time) error { return nil }

func unencryptedHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p
}

// connListener is a net.Listener that accepts one connection.
type connListener struct {
	conn       *pipeConn
	isAccepted bool
}

func (l *connListener) Accept() (net.Conn, error) {
	if !l.isAccepted {
		l.isAccepted = true
		return l.conn, nil
	}
	<-l.conn.ctx.Done()
	return nil, net.ErrClosed
}

func (l *connListener) Close() error   { return nil }
func (l *connListener) Addr() net.Addr { return l.conn.LocalAddr() }
