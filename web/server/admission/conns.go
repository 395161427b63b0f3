package admission

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
)

// conns are the open connections of a listener. At the limit a new connection replaces
// an idle one, so a client that opens many connections and sends nothing does not block
// others.
type conns struct {
	gate      *Gate
	max       int // 0 means no limit
	createdAt time.Time

	mu          sync.Mutex // guards the rest
	open        map[*Conn]struct{}
	countByAddr map[netip.Addr]int
	loggedAt    time.Time // when rejected connections were last logged
	numUnlogged int       // connections rejected since then
}

// refusalLogInterval is the least time between two log lines about rejected
// connections.
const refusalLogInterval = 10 * time.Second

func newConns(limit int, g *Gate) *conns {
	return &conns{gate: g, max: limit, createdAt: time.Now(), open: map[*Conn]struct{}{}, countByAddr: map[netip.Addr]int{}}
}

func (t *conns) len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.open)
}

// Listener wraps l to count and bound connections. It calls explain, which must not block, before it closes a
// rejected connection. The ConnContext field of the http.Server must be set to this package's ConnContext.
func (g *Gate) Listener(l net.Listener, explain func(nc net.Conn, reason error)) net.Listener {
	return &listener{l, g.conns, explain}
}

type listener struct {
	net.Listener
	t       *conns
	explain func(nc net.Conn, reason error)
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
		c := &Conn{Conn: nc, t: l.t, remote: remote, addr: accountAddr(remote)}
		c.MarkIdle()
		victim, err := l.t.register(c)
		if victim != nil {
			_ = victim.Close() // its reader gets an error
		}
		if err == nil {
			return c, nil
		}
		l.explain(nc, err)
		_ = nc.Close() // no request was accepted
	}
}

// register registers c, or returns an error if a limit is reached. The caller must close victim, the idle
// connection evicted for c, if it is not nil.
func (t *conns) register(c *Conn) (victim *Conn, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	share := max(t.max/jobs.CallerShare, 1)
	hasAddrLimit := !t.gate.isUnlimited(c.remote) && !t.gate.proxies.Contains(c.remote) // a proxy connects for many callers
	switch {
	case t.max <= 0:
	case hasAddrLimit && t.countByAddr[c.addr] >= share:
		err = jobs.Errorf(jobs.CodeLimited, "address %s: more than %d connections, the limit per address (--max-connections is %d)", c.addr, share, t.max)
		t.logRefusal(refusedAddr, err)
		return nil, err
	case len(t.open) >= t.max:
		victim = t.longestIdle()
		if victim == nil {
			err = jobs.Errorf(jobs.CodeBusy, "all %d connections are in use (--max-connections)", t.max)
			t.logRefusal(refusedConns, err)
			return nil, err
		}
		t.gate.refused.count(closedIdle)
		t.drop(victim)
	}
	t.open[c] = struct{}{}
	t.countByAddr[c.addr]++
	return victim, nil
}

// logRefusal counts a rejected connection, and logs them every refusalLogInterval. mu
// is held.
func (t *conns) logRefusal(why refusal, err error) {
	t.gate.refused.count(why)
	t.numUnlogged++
	if now := time.Now(); now.Sub(t.loggedAt) > refusalLogInterval {
		t.gate.log.Warn("connections refused", "refused", t.numUnlogged, "last", err.Error())
		t.loggedAt, t.numUnlogged = now, 0
	}
}

// longestIdle returns the longest idle connection of a random sample, or
// nil if all are busy. mu is held.
func (t *conns) longestIdle() (found *Conn) {
	var least int64
	seen := 0
	for c := range t.open { // map order is random
		idleSince := c.idleSince.Load()
		if idleSince == 0 {
			continue
		}
		if found == nil || idleSince < least {
			found, least = c, idleSince
		}
		seen++
		if seen == evictionSample {
			break
		}
	}
	return found
}

// drop removes c. mu is held.
func (t *conns) drop(c *Conn) {
	if _, ok := t.open[c]; !ok {
		return
	}
	delete(t.open, c)
	t.countByAddr[c.addr]--
	if t.countByAddr[c.addr] == 0 {
		delete(t.countByAddr, c.addr)
	}
}

// tick returns the nanoseconds since t was created, plus 1 so that it is never 0.
func (t *conns) tick() int64 { return int64(time.Since(t.createdAt)) + 1 }

// Conn is a connection that Gate.Listener has accepted.
type Conn struct {
	net.Conn
	t         *conns
	remote    netip.Addr
	addr      netip.Addr   // accountAddr of remote
	idleSince atomic.Int64 // when the last request ended, as a tick; 0 during a request
}

// MarkBusy records that a request has begun, so that the connection is not replaced by a new one.
func (c *Conn) MarkBusy() { c.idleSince.Store(0) }

// MarkIdle records that the connection has no request in progress.
func (c *Conn) MarkIdle() { c.idleSince.Store(c.t.tick()) }

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.t.mu.Lock()
	c.t.drop(c)
	c.t.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite lets net/http half-close the connection, so that the client gets the response and not a reset.
func (c *Conn) CloseWrite() error {
	if cw, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return cw.CloseWrite()
	}
	return nil
}

type connKey struct{}

// ConnContext lets handlers find the connection.
func ConnContext(ctx context.Context, nc net.Conn) context.Context {
	if secure, ok := nc.(*tls.Conn); ok {
		nc = secure.NetConn()
	}
	if c, ok := nc.(*Conn); ok {
		return context.WithValue(ctx, connKey{}, c)
	}
	return ctx
}

// ConnOf returns the connection of a request, nil if it is not from our listener.
func ConnOf(ctx context.Context) *Conn {
	c, _ := ctx.Value(connKey{}).(*Conn)
	return c
}
