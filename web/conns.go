package web

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/upload"
)

// conns are the open connections of a listener. At the limit a new connection replaces
// an idle one, so a client that opens many connections and sends nothing does not block
// others.
type conns struct {
	gate  *gate
	log   *slog.Logger
	max   int // 0: no bound
	began time.Time

	mu       sync.Mutex // guards the rest
	open     map[*conn]struct{}
	from     map[netip.Addr]int
	logged   time.Time // when rejected connections were last logged
	unlogged int       // rejected since then
}

// refusalLogInterval is the least time between two log lines about rejected
// connections.
const refusalLogInterval = 10 * time.Second

func newConns(limit int, g *gate, log *slog.Logger) *conns {
	return &conns{gate: g, log: log, max: limit, began: time.Now(), open: map[*conn]struct{}{}, from: map[netip.Addr]int{}}
}

func (t *conns) len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.open)
}

// Listener wraps l to count and bound connections. With secure, connections use TLS, and are closed
// without a response when rejected.
func (s *Server) Listener(l net.Listener, secure bool) net.Listener {
	return &listener{l, s.conns, secure}
}

type listener struct {
	net.Listener
	t      *conns
	secure bool
}

// Accept returns the next connection that is not refused.
func (l *listener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		remote := parseRemote(nc.RemoteAddr().String())
		if nc.RemoteAddr().Network() == "unix" {
			remote = netip.AddrFrom4([4]byte{127, 0, 0, 1})
		}
		c := &conn{Conn: nc, t: l.t, remote: remote, addr: accountAddr(remote)}
		c.idle.Store(c.t.tick())
		victim, err := l.t.take(c)
		if victim != nil {
			_ = victim.Close() // its reader gets an error
		}
		if err == nil {
			return c, nil
		}
		refuse(nc, err, l.secure)
	}
}

// take counts c, or returns the error of a limit. The caller must close the victim, if
// there is one.
func (t *conns) take(c *conn) (victim *conn, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	share := max(t.max/jobs.CallerShare, 1)
	hasShare := !t.gate.unlimited(c.remote) && !t.gate.proxies.Contains(c.remote) // a proxy connects for many callers
	switch {
	case t.max <= 0:
	case hasShare && t.from[c.addr] >= share:
		err = jobs.Errorf(jobs.CodeLimited, "address %s: more than %d connections, the limit per address (--max-connections is %d)", c.addr, share, t.max)
		t.logRefusal(refusedAddr, err)
		return nil, err
	case len(t.open) >= t.max:
		victim = t.idlest()
		if victim == nil {
			err = jobs.Errorf(jobs.CodeBusy, "all %d connections are in use (--max-connections)", t.max)
			t.logRefusal(refusedConns, err)
			return nil, err
		}
		t.gate.refused.count(closedIdle)
		t.drop(victim)
	}
	t.open[c] = struct{}{}
	t.from[c.addr]++
	return victim, nil
}

// logRefusal counts a rejected connection, and logs them every refusalLogInterval. mu
// is held.
func (t *conns) logRefusal(why refusal, err error) {
	t.gate.refused.count(why)
	t.unlogged++
	if now := time.Now(); now.Sub(t.logged) > refusalLogInterval {
		t.log.Warn("connections refused", "refused", t.unlogged, "last", err.Error())
		t.logged, t.unlogged = now, 0
	}
}

// idlest returns the connection that is idle longest of some drawn at random,
// nil if all are busy. mu is held.
func (t *conns) idlest() (found *conn) {
	var least int64
	seen := 0
	for c := range t.open { // in no order
		idle := c.idle.Load()
		if idle == 0 {
			continue
		}
		if found == nil || idle < least {
			found, least = c, idle
		}
		seen++
		if seen == evictionSample {
			break
		}
	}
	return found
}

// drop removes c. mu is held.
func (t *conns) drop(c *conn) {
	if _, there := t.open[c]; !there {
		return
	}
	delete(t.open, c)
	t.from[c.addr]--
	if t.from[c.addr] == 0 {
		delete(t.from, c.addr)
	}
}

// tick returns a time that is never 0.
func (t *conns) tick() int64 { return int64(time.Since(t.began)) + 1 }

// conn is one connection.
type conn struct {
	net.Conn
	t      *conns
	remote netip.Addr
	addr   netip.Addr   // accountAddr of remote
	idle   atomic.Int64 // since when no request on it is answered; 0: one is
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.t.mu.Lock()
	c.t.drop(c)
	c.t.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite lets net/http close gently, which it does where it finds this method.
func (c *conn) CloseWrite() error {
	if cw, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return cw.CloseWrite()
	}
	return nil
}

type connKey struct{}

// connContext lets handlers find the connection.
func connContext(ctx context.Context, nc net.Conn) context.Context {
	if secure, ok := nc.(*tls.Conn); ok {
		nc = secure.NetConn()
	}
	if c, ok := nc.(*conn); ok {
		return context.WithValue(ctx, connKey{}, c)
	}
	return ctx
}

// connOf returns the connection of a request, nil if it is not from our listener.
func connOf(ctx context.Context) *conn {
	c, _ := ctx.Value(connKey{}).(*conn)
	return c
}

// refuse closes a new connection, without TLS after an answer with the error. It does
// not block: the answer fits into the buffer of the socket.
func refuse(nc net.Conn, err error, secure bool) {
	if !secure {
		p, _ := problem(err)
		p.Status, p.Title = http.StatusServiceUnavailable, statuses[jobs.CodeBusy].title
		if b, err := encode(p); err == nil {
			_ = nc.SetWriteDeadline(time.Now().Add(upload.DrainTimeout)) // the connection is closed at once anyway
			_, _ = fmt.Fprintf(nc, "HTTP/1.1 503 Service Unavailable\r\nContent-Type: %s\r\nContent-Length: %s\r\nRetry-After: 1\r\nConnection: close\r\n\r\n%s",
				api.MediaProblem, strconv.Itoa(len(b)), b)
		}
	}
	_ = nc.Close() // nothing was promised
}
