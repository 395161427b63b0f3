// Package gossip runs memberlist for a pair of nodes. Gossip reports whether the peer is alive, sends
// hints that the replication feed has new rows, and carries early copies of rows. Every message may be
// lost, repeated or late, so correctness never depends on gossip.
package gossip

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// labelPrefix and the cluster's name form the label of every packet and stream, so that nodes of
// different clusters ignore each other.
const labelPrefix = "wm/"

const (
	joinInterval       = time.Second            // time between joins while no peer is alive, or the peer does not list this node
	refreshInterval    = 10 * time.Second       // time between joins while a peer is alive
	frequentJoinPeriod = 10 * time.Second       // how long joins stay frequent; longer than a peer takes to drop our old address
	joinSpacing        = 250 * time.Millisecond // minimum time between two joins, whatever their cause
	resolveTimeout     = 2 * time.Second
	leaveTimeout       = 500 * time.Millisecond
	hintInterval       = 10 * time.Millisecond

	// conflictDelay is how long two addresses must claim a name before the conflict is reported. A
	// node that was killed and restarted at another address conflicts with itself until the old
	// address is declared dead (1 to 2 s) and dropped (1 s).
	conflictDelay = 5 * time.Second
)

// Transport is the network of an Agent.
type Transport = memberlist.Transport

// Config configures the gossip of a node. Boot identifies this start of the process, and Store the
// database.
type Config struct {
	Node, Cluster string
	Boot, Store   jobs.ID // the first 8 bytes of each ID must be unique
	Schema        int
	Bind          string           // host:port to listen on; port 0 picks a free port
	Advertise     string           // host, or host:port, at which peers reach Bind; "" means detect
	API           string           // host:port of the API; without a specific host, peers use this node's gossip IP
	Join          []string         // possible addresses of the peer's gossip, host:port
	Keys          [][]byte         // 32 bytes each, the first for sending; none disables encryption, for loopback only
	Head          func() jobs.LSeq // the newest position in this node's feed; optional, must not block
	Transport     Transport        // nil: UDP and TCP at Bind
	Log           *slog.Logger
}

// Events is the replication engine, called on memberlist's goroutines. No method may block: all but
// Hinted and Copies run under memberlist's lock. Calls to Alive and Dead are serialized. The
// methods may call any method of Agent except Run and Mute, and may be called before New returns.
type Events interface {
	// Alive is called when a node is alive, or has new metadata after a restart.
	Alive(m Member)
	// Dead is called when a node has left or does not respond.
	Dead(node string)
	// Hinted is called when a node's feed has new rows, up to head.
	Hinted(node string, boot8 [8]byte, head jobs.LSeq)
	// Copies receives a packet of row copies, whose boot ID has been checked against the node's. The callee may retain
	// the packet. The rows have not been validated.
	Copies(node string, packet []byte)
	// Stranger is called when a node was rejected, at most once a minute per name. The name is "" if
	// unknown.
	Stranger(node, addr, why string)
	// Allowed reports whether a node may be our peer, and why not.
	Allowed(node string) (ok bool, why string)
}

// Member is a node known to gossip.
type Member struct {
	Node     string
	Boot     jobs.ID
	Store8   [8]byte // the first bytes of its store's ID
	API      string  // host:port
	Gossip   string  // host:port
	ProtoMin int
	ProtoMax int
	Schema   int
}

// Counts holds the counters since the start.
type Counts struct {
	HintsIn, HintsOut   int64
	CopiesIn, CopiesOut int64
	Dropped             int64 // packets of a node that is not our peer, or that cannot be decoded
	Refused             int64 // times a node was rejected
}

// Agent runs memberlist, configured for two nodes, and keeps rejoining the peer, which memberlist
// does not do. All methods are safe for concurrent use.
type Agent struct {
	cfg        Config
	ev         Events
	list       *memberlist.Memberlist
	ring       *memberlist.Keyring // nil if gossip is not encrypted
	bound      string              // local address that gossip listens on
	advertised string              // address advertised to peers
	meta       []byte
	join       chan struct{} // signals a join; capacity 1
	hints      chan struct{} // signals a new hint; capacity 1
	rng        *rand.Rand    // used only by the join loop

	skipLeave atomic.Bool

	keysMu sync.Mutex // held during SetKeys

	warnings, refusals logLimiter

	hintsIn, hintsOut, copiesIn, copiesOut, dropped, refused atomic.Int64

	notifyMu sync.Mutex // guards notified; held during Alive and Dead to keep the calls in order
	notified *Member    // the live peer as last reported to the engine, or nil

	mu                 sync.Mutex // guards the rest
	peer               *peer      // the live peer, or nil; the struct is immutable and replaced as a whole
	lastPeerAddr       string     // the last address at which the peer was alive
	frequentJoinsUntil time.Time  // until this time the peer may not list this node, or may list an old address
	hint               wire.Hint  // the latest hint
	muted              bool
	everNotified       bool // the engine was notified of a peer
}

// peer is a node that is alive, and its address for sending.
type peer struct {
	Member
	node memberlist.Node
}

// New starts listening, so that a peer can join, but does not join. The caller must call Run to
// close the Agent, if only with a cancelled context.
func New(cfg Config, ev Events) (*Agent, error) {
	g := &Agent{
		cfg:   cfg,
		ev:    ev,
		join:  make(chan struct{}, 1),
		hints: make(chan struct{}, 1),
		rng:   rand.New(rand.NewPCG(binary.LittleEndian.Uint64(cfg.Boot[:8]), binary.LittleEndian.Uint64(cfg.Boot[8:]))),
	}

	var err error
	if g.meta, err = appendMeta(nil, cfg); err != nil {
		return nil, err
	}
	if len(cfg.Keys) > 0 {
		if g.ring, err = memberlist.NewKeyring(cfg.Keys, cfg.Keys[0]); err != nil {
			return nil, fmt.Errorf("gossip keys: %w", err)
		}
	}

	c := g.memberlistConfig()
	if cfg.Transport == nil {
		if err := g.bind(c); err != nil {
			return nil, err
		}
	}
	if g.list, err = memberlist.Create(c); err != nil {
		return nil, fmt.Errorf("gossip on %s: %w", cfg.Bind, err)
	}

	g.advertised = g.list.LocalNode().Address()
	g.bound = g.advertised
	if cfg.Transport == nil {
		g.bound = net.JoinHostPort(c.BindAddr, fmt.Sprint(c.BindPort))
	}
	return g, nil
}

// memberlistConfig returns the settings for a pair, all but the addresses.
func (g *Agent) memberlistConfig() *memberlist.Config {
	d := &delegate{g}
	c := memberlist.DefaultLANConfig()
	c.Name, c.Label = g.cfg.Node, labelPrefix+g.cfg.Cluster
	c.Transport, c.Keyring = g.cfg.Transport, g.ring
	c.Delegate, c.Events, c.Alive, c.Conflict = d, d, d, d

	c.ProbeInterval, c.ProbeTimeout, c.SuspicionMult = 200*time.Millisecond, 100*time.Millisecond, 3
	c.AwarenessMaxMultiplier = 2
	c.IndirectChecks = 1
	c.DisableTcpPings = false
	c.GossipInterval, c.GossipNodes, c.RetransmitMult = 50*time.Millisecond, 3, 3
	c.PushPullInterval = 5 * time.Second
	c.GossipToTheDeadTime, c.DeadNodeReclaimTime = 10*time.Second, time.Second

	c.TCPTimeout = time.Second // a join of an unreachable address blocks this long, and can delay Run's return as much
	c.UDPBufferSize = 1400
	c.EnableCompression = false
	c.GossipVerifyIncoming, c.GossipVerifyOutgoing = true, true // no effect without a key
	c.HandoffQueueDepth = 1024
	c.LogOutput = nil
	c.Logger = log.New(&logWriter{g}, "", 0)
	return c
}

// bind sets the addresses to listen on and to advertise. Names are resolved once.
func (g *Agent) bind(c *memberlist.Config) error {
	at, err := net.ResolveTCPAddr("tcp", g.cfg.Bind)
	if err != nil {
		return fmt.Errorf("gossip on %s: %w", g.cfg.Bind, err)
	}
	c.BindPort, c.BindAddr = at.Port, "" // all addresses, of both families
	if at.IP != nil {
		c.BindAddr = at.IP.String()
	}

	out := *at
	switch {
	case g.cfg.Advertise != "":
		addr := g.cfg.Advertise
		if _, _, err := net.SplitHostPort(addr); err != nil {
			addr = net.JoinHostPort(addr, fmt.Sprint(at.Port))
		}

		to, err := net.ResolveTCPAddr("tcp", addr)
		if err != nil {
			return fmt.Errorf("advertise gossip at %s: %w", g.cfg.Advertise, err)
		}
		if to.IP == nil || to.IP.IsUnspecified() {
			return fmt.Errorf("advertise gossip at %s: not a routable address", g.cfg.Advertise)
		}
		out = *to
	case at.IP == nil || at.IP.IsUnspecified():
		if out.IP, err = g.localIP(); err != nil {
			return err
		}
	}

	c.AdvertiseAddr, c.AdvertisePort = out.IP.String(), out.Port
	return nil
}

// internetAddr takes the default route. It is reserved for documentation by RFC 5737.
const internetAddr = "192.0.2.1:9"

// localIP returns the local address of packets to the peer, or, if its route is unknown, of packets to the internet.
// Loopback is the last choice: Join may have this machine's own name, which Debian resolves to 127.0.1.1. Nothing is sent.
func (g *Agent) localIP() (net.IP, error) {
	var errs []error
	var loopback net.IP
	for _, to := range append(slices.Clone(g.cfg.Join), internetAddr) {
		if to == internetAddr && loopback != nil && len(errs) == 0 {
			break // the peer is on this machine
		}

		c, err := net.DialTimeout("udp", to, resolveTimeout)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		ip := c.LocalAddr().(*net.UDPAddr).IP
		c.Close()

		if !ip.IsLoopback() {
			return ip, nil
		}
		if loopback == nil {
			loopback = ip
		}
	}

	if loopback != nil {
		return loopback, nil
	}
	return nil, fmt.Errorf("gossip on %s: cannot detect an address to advertise: %s", g.cfg.Bind, oneLine(errors.Join(errs...)))
}

// Addr returns the address that gossip listens on.
func (g *Agent) Addr() string { return g.bound }

// Run rejoins the peer whenever necessary and sends hints until ctx is done. Run then sends a leave
// message, for at most 500 ms, closes the Agent and waits for the goroutines, which takes up to 1 s
// more if a join is in progress. memberlist's own goroutines end within TCPTimeout.
func (g *Agent) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	loops.Go(func() { g.joinLoop(ctx) })
	loops.Go(func() { g.hintLoop(ctx) })
	<-ctx.Done()
	if g.skipLeave.Load() {
		g.cfg.Log.Debug("gossip ends without a leave message, which would remove another node of this name")
	} else if err := g.list.Leave(leaveTimeout); err != nil {
		g.cfg.Log.Debug("gossip ends without a leave message", "err", err)
	}
	err := g.list.Shutdown()
	loops.Wait()
	return err
}

// SkipLeave makes Run end without a leave message, which would remove another node with our name.
func (g *Agent) SkipLeave() { g.skipLeave.Store(true) }

// Hint sends this node's head and load to the peer, best effort and without blocking. Hints are
// coalesced to at most one packet per 10 ms.
func (g *Agent) Hint(head jobs.LSeq, waiting, free int64) {
	g.mu.Lock()
	g.hint = wire.Hint{Boot: g.cfg.Boot, Head: head, Waiting: waiting, FreeWorkers: free}
	g.mu.Unlock()
	select {
	case g.hints <- struct{}{}:
	default: // the pending hint will have these values
	}
}

// SetKeys replaces the keys while gossip runs.
func (g *Agent) SetKeys(keys [][]byte) error {
	if g.ring == nil || len(keys) == 0 {
		return nil
	}

	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	for _, k := range keys {
		if err := g.ring.AddKey(k); err != nil {
			return fmt.Errorf("gossip keys: %w", err)
		}
	}

	// UseKey moves a key to the front, so the old keys end up last. Only the last key may be removed
	// while packets are being decrypted: removing another would shift the slice of keys under the reader.
	for _, k := range slices.Backward(keys) {
		if err := g.ring.UseKey(k); err != nil {
			return fmt.Errorf("gossip keys: %w", err)
		}
	}

	for _, k := range slices.Backward(g.ring.GetKeys()) {
		if slices.ContainsFunc(keys, func(keep []byte) bool { return bytes.Equal(keep, k) }) {
			break
		}
		if err := g.ring.RemoveKey(k); err != nil {
			return fmt.Errorf("gossip keys: %w", err)
		}
	}

	return nil
}

func (g *Agent) hintLoop(ctx context.Context) {
	pause := time.NewTimer(hintInterval)
	defer pause.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-g.hints:
		}

		g.mu.Lock()
		h := g.hint
		g.mu.Unlock()
		if g.send(wire.AppendHint(nil, h.Boot, h.Head, h.Waiting, h.FreeWorkers)) {
			g.hintsOut.Add(1)
		}

		pause.Reset(hintInterval)
		select {
		case <-ctx.Done():
			return
		case <-pause.C:
		}
	}
}

// SendCopies sends the peer a packet of row copies of at most 1300 bytes. With label, checksum and
// encryption the datagram stays within 1400 bytes if the cluster's name has at most 60. The result is
// false if the packet is too large, no peer is alive or the send failed. A sent packet may be lost.
func (g *Agent) SendCopies(packet []byte) bool {
	if len(packet) > wire.MaxPacket || !g.send(packet) {
		return false
	}
	g.copiesOut.Add(1)
	return true
}

func (g *Agent) send(packet []byte) bool {
	g.mu.Lock()
	p, muted := g.peer, g.muted
	g.mu.Unlock()
	if p == nil || muted {
		return false
	}
	if err := g.list.SendBestEffort(&p.node, packet); err != nil {
		g.cfg.Log.Debug("gossip packet not sent", "peer", p.Node, "err", err)
		return false
	}
	return true
}

// Mute suppresses gossip, so that tests can show that nothing depends on it. After the first
// Alive, no more events are delivered and no hints, copies or heads are sent, but the nodes keep
// listing each other. Unmuting reports any changes. Mute must not be called from Events.
func (g *Agent) Mute(on bool) {
	g.mu.Lock()
	g.muted = on
	g.mu.Unlock()
	g.notifyEngine()
}

// isMuted reports whether the engine gets no events.
func (g *Agent) isMuted() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.muted && g.everNotified
}

// Counts returns the counters since the start.
func (g *Agent) Counts() Counts {
	return Counts{
		HintsIn: g.hintsIn.Load(), HintsOut: g.hintsOut.Load(),
		CopiesIn: g.copiesIn.Load(), CopiesOut: g.copiesOut.Load(),
		Dropped: g.dropped.Load(), Refused: g.refused.Load(),
	}
}

func (g *Agent) setPeer(p *peer) {
	g.mu.Lock()
	g.peer, g.lastPeerAddr = p, p.Gossip
	g.mu.Unlock()
	g.notifyEngine()
}

// clearPeer records that a node is gone, and starts rejoining every second.
func (g *Agent) clearPeer(node string) {
	g.mu.Lock()
	ours := g.peer != nil && g.peer.Node == node
	if ours {
		g.peer = nil
	}
	g.mu.Unlock()
	if ours {
		g.notifyEngine()
		g.joinSoon()
	}
}

func (g *Agent) notifyEngine() {
	g.notifyMu.Lock()
	defer g.notifyMu.Unlock()
	g.mu.Lock()
	var now *Member
	if g.peer != nil {
		now = &g.peer.Member
	}
	silent := g.muted && g.everNotified
	if !silent && now != nil {
		g.everNotified = true
	}
	g.mu.Unlock()

	if silent {
		return
	}

	was := g.notified
	g.notified = now
	if was != nil && (now == nil || now.Node != was.Node) {
		g.ev.Dead(was.Node)
	}
	if now != nil && (was == nil || *now != *was) {
		g.ev.Alive(*now)
	}
}

// refuse counts a rejected node. Once the rejections have continued for delay, it reports the node once a minute.
func (g *Agent) refuse(node, addr, why string, delay time.Duration) error {
	g.refused.Add(1)
	if _, ok := g.refusals.allow(node, delay); ok && !g.isMuted() {
		g.ev.Stranger(node, addr, why)
	}
	return errors.New(why)
}

// logLimiter limits how often recurring messages are logged. The zero value is
// ready to use.
type logLimiter struct {
	mu   sync.Mutex // guards seen
	seen map[string]*logRecord
}

// logRecord is the history of one recurring message. first and last are the ends of its current series of occurrences.
type logRecord struct {
	first, last, loggedAt time.Time
	suppressed            int
}

const (
	logInterval   = time.Minute
	logResetGap   = 20 * time.Second // after a longer gap, the initial delay starts over
	maxLogRecords = 64               // bounds the map, whose keys come from remote input
)

// allow reports whether to log the message for key, and how often the message was suppressed. A message is due once it has
// recurred for delay, and then once a minute.
func (n *logLimiter) allow(key string, delay time.Duration) (missed int, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	if len(n.seen) >= maxLogRecords && n.seen[key] == nil {
		maps.DeleteFunc(n.seen, func(_ string, x *logRecord) bool { return now.Sub(x.last) > logInterval })
		if len(n.seen) >= maxLogRecords {
			return 0, false
		}
	}

	if n.seen == nil {
		n.seen = make(map[string]*logRecord)
	}
	x := n.seen[key]
	if x == nil {
		x = new(logRecord)
		n.seen[key] = x
	}

	if now.Sub(x.last) > logResetGap {
		x.first = now
	}
	x.last = now
	if now.Sub(x.first) < delay || !x.loggedAt.IsZero() && now.Sub(x.loggedAt) < logInterval {
		x.suppressed++
		return 0, false
	}

	missed, x.suppressed, x.loggedAt = x.suppressed, 0, now
	return missed, true
}
