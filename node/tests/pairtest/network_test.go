package pairtest

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

const (
	// slowRate, in bytes per second, carries about eight rows with inputs per second.
	slowRate    = 32 << 10
	packetBytes = 1 << 10
)

// link is one direction of the network between the nodes. Its connections share its rate.
type link struct {
	latency atomic.Int64 // a time.Duration

	mu          sync.Mutex // guards the rest
	rate        int        // bytes per second; 0 means no limit
	busyUntil   time.Time
	pausedUntil time.Time
}

func (l *link) setRate(bytesPerSecond int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate = bytesPerSecond
}

// pause holds back the packets that are sent during the next d.
func (l *link) pause(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until := time.Now().Add(d); until.After(l.pausedUntil) {
		l.pausedUntil = until
	}
}

// reserve queues a packet of at most size bytes. It returns the packet's size, and the time until it arrives.
func (l *link) reserve(size int) (int, time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rate == 0 {
		return size, time.Until(l.pausedUntil)
	}
	size = min(size, packetBytes)
	start := slices.MaxFunc([]time.Time{time.Now(), l.busyUntil, l.pausedUntil}, time.Time.Compare)
	l.busyUntil = start.Add(time.Duration(size) * time.Second / time.Duration(l.rate))
	return size, time.Until(l.busyUntil)
}

// linkConn is a connection that writes at the rate of a link.
type linkConn struct {
	net.Conn
	link    *link
	closed  chan struct{}
	once    sync.Once
	wroteAt atomic.Int64 // in Unix nanoseconds
}

func (l *link) wrap(c net.Conn) net.Conn {
	return &linkConn{Conn: c, link: l, closed: make(chan struct{})}
}

func (c *linkConn) Write(b []byte) (written int, _ error) {
	for written < len(b) {
		size, delay := c.link.reserve(len(b) - written)
		if time.Now().UnixNano() != c.wroteAt.Load() { // the writes of a burst travel together
			delay = max(delay, 0) + time.Duration(c.link.latency.Load())
		}
		if delay > 0 {
			select {
			case <-time.After(delay):
			case <-c.closed:
			}
		}
		n, err := c.Conn.Write(b[written : written+size])
		c.wroteAt.Store(time.Now().UnixNano())
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *linkConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// setLink limits both directions of the network, and the rows in a chunk of the feeds. 0 means no limit.
func (p *virtualPair) setLink(bytesPerSecond, chunkRows int) {
	p.logf("set the link to %d bytes/s and %d rows per chunk", bytesPerSecond, chunkRows)
	p.x.uplink.setRate(bytesPerSecond)
	p.y.uplink.setRate(bytesPerSecond)
	p.chunkRows.Store(int64(chunkRows))
}

func (p *virtualPair) setRoundTrip(d time.Duration) {
	p.logf("set the round trip to %v", d)
	p.x.uplink.latency.Store(int64(d / 2))
	p.y.uplink.latency.Store(int64(d / 2))
}

// pauseLink pauses both directions of the network now, and again at an interval, until stop is called. Without
// startGossip, a pause of a second makes the nodes alone.
func (p *virtualPair) pauseLink(pause, every time.Duration) (stop func()) {
	p.logf("pause the link for %v in every %v", pause, every)
	return p.repeat(every, func() {
		p.x.uplink.pause(pause)
		p.y.uplink.pause(pause)
	})
}

// lagFeed makes the peer read the next change of n about d late. Rows keep arriving meanwhile, so both nodes
// stay current. The link from n stays at slowRate until setLink.
func (n *virtualNode) lagFeed(d time.Duration) {
	n.uplink.setRate(slowRate)
	n.delayFeed(d)
	synctest.Wait()
}

// limitChunk makes a request for the feed ask for no more rows than setLink allows.
func (p *virtualPair) limitChunk(r *http.Request) {
	limit := int(p.chunkRows.Load())
	if limit == 0 || r.URL.Path != feedRoute {
		return
	}
	query := r.URL.Query()
	if rows, err := strconv.Atoi(query.Get("max_rows")); err != nil || rows > limit {
		query.Set("max_rows", strconv.Itoa(limit))
		r.URL.RawQuery = query.Encode()
	}
}

// blockPeer cuts the network in one direction until unblock: the peer's requests to n get no response, but
// n's requests to the peer do.
func (n *virtualNode) blockPeer() {
	n.blockRequests(peerRoute)
	n.blockResponses(peerRoute)
}

// partition silently cuts the nodes off from each other until settle.
func (p *virtualPair) partition() {
	p.x.blockPeer()
	p.y.blockPeer()
}

// refuseRequests makes n refuse the requests for a route, or for all routes with that prefix, until unblock.
func (n *virtualNode) refuseRequests(route string) {
	n.p.logf("refuse the requests of %s at %s", route, n)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refusedRoute = route
}

// writeRefusal responds to a request that n refuses, and reports whether it did.
func (n *virtualNode) writeRefusal(w http.ResponseWriter, r *http.Request) bool {
	n.mu.Lock()
	route := n.refusedRoute
	n.mu.Unlock()
	if route == "" || !strings.HasPrefix(r.URL.Path, route) {
		return false
	}
	w.WriteHeader(http.StatusConflict)
	_, _ = w.Write(wire.EncodeRefusal(wire.Refusef(wire.RefusedCluster, "injected refusal")))
	return true
}

// serveClaim passes the peer's claims to api, and records when the peer has received the answer. A write to a pipe
// returns only once it has been read.
func (n *virtualNode) serveClaim(api http.Handler, w http.ResponseWriter, r *http.Request) {
	var body bytes.Buffer
	r.Body = io.NopCloser(io.TeeReader(r.Body, &body))
	answer := httptest.NewRecorder()
	api.ServeHTTP(answer, r)
	maps.Copy(w.Header(), answer.Header())
	w.Header().Set("Content-Length", strconv.Itoa(answer.Body.Len()))
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Bytes()) // Flush returns the error
	if http.NewResponseController(w).Flush() != nil || answer.Code != http.StatusOK {
		return
	}
	var call struct{ Claims []replica.Claim }
	if err := json.Unmarshal(body.Bytes(), &call); err != nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range call.Claims {
		n.claimAnsweredAt[c.ID] = time.Now()
	}
}

// hasJustAnsweredClaim reports whether the peer has received an answer to a claim of the job in the last 10 ms.
func (n *virtualNode) hasJustAnsweredClaim(id jobs.ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.claimAnsweredAt[id]) < 10*time.Millisecond
}

// repeat calls f in the background at an interval, until stop is called.
func (p *virtualPair) repeat(interval time.Duration, f func()) (stop func()) {
	ctx, cancel := context.WithCancel(p.ctx)
	done := make(chan struct{})
	p.pending.Go(func() {
		defer close(done)
		for ctx.Err() == nil {
			f()
			select {
			case <-time.After(interval):
			case <-ctx.Done():
			}
		}
	})
	return func() {
		cancel()
		<-done
	}
}

// startGossip tells each node that its peer is alive and has new rows, whatever happens to HTTP. No node may
// restart before stop is called.
func (p *virtualPair) startGossip() (stop func()) {
	p.logf("start gossip")
	return p.repeat(200*time.Millisecond, func() {
		for _, n := range p.nodes() {
			boot := n.store.Boot()
			n.peer.pair.Alive(gossip.Member{Node: n.cfg.Name, Boot: boot, API: n.cfg.Advertise})
			n.peer.pair.Hinted(n.cfg.Name, [8]byte(boot[:8]), n.store.Head())
		}
	})
}
