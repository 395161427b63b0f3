package sync

import (
	"context"
	"log/slog"
	"net"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// Config configures an Engine. Node, Now and Log are required.
type Config struct {
	Node    string
	Cluster string // nodes of another cluster are rejected
	// Join lists gossip addresses of the peer; one reachable address is enough.
	Join []string
	// API is the address at which the peer reaches this node's API, host:port.
	// An unspecified host means the address at which it sees this node.
	API string
	// GossipKeys encrypt gossip. Each has 32 bytes, and the first is used for sending; without keys, gossip is not encrypted. Dial
	// connects over TLS to the API of the named node, and to no other; if Dial is nil, plain HTTP is used. Set both on a shared
	// network.
	GossipKeys [][]byte
	Dial       func(ctx context.Context, addr, node string) (net.Conn, error)
	// Muted suppresses gossip once the peer is found. It is for tests, which must all pass without gossip.
	Muted bool
	// GossipTransport, if not nil, replaces the sockets of gossip. It is for tests.
	GossipTransport gossip.Transport
	// Protocol, if not zero, lowers the announced protocol version. It is for tests.
	Protocol int
	// Retention is how long an ended job is kept.
	Retention time.Duration
	// MinRetention, if not zero, is the age from which an ended job may be deleted to make room. See WantFloor.
	MinRetention time.Duration
	// CompareInterval is how often rows are compared for silent divergence.
	CompareInterval time.Duration
	// AckTimeout and StrictTimeout bound how long a write waits for the peer;
	// zero is the package's default.
	AckTimeout, StrictTimeout time.Duration
	// Dispatcher, if not nil, answers the peer's calls about program jobs.
	Dispatcher Dispatcher
	// Files, if not nil, reports whether the store can write blob files.
	Files BlobFiles
	Now   func() time.Time
	Log   *slog.Logger
	// SystemNow, if not nil, replaces time.Now as the clock by which pauses of the process are detected. It is for tests.
	SystemNow func() time.Time
}

// Load is how busy a node is.
type Load = wire.Load

// Host is the interface through which the engine serves the peer's calls from the local node. It is safe for concurrent
// use.
type Host interface {
	// Load returns how busy the node is. It must not block.
	Load() Load
	// Arrived is called with the rows that came from the peer, after their commit.
	Arrived(changed []jobs.Changed)
	// Find returns a job from the local store, without querying the peer.
	Find(ctx context.Context, id jobs.ID) (jobs.View, bool, error)
	// PullHere does this node's part when the peer serves a pull that consumes results (marks them as delivered).
	PullHere(ctx context.Context, c PullCall) (PullReply, error)
}

// Engine replicates between two nodes. It connects the parts that the package comment lists, and exports
// their methods. It has no state of its own, and no part refers to it.
//
// Ask, Answer, Take, Step and the methods of the periodic tasks (such as ProposeFloor and Compare) each do a single
// step and return. The simulator drives these methods directly; Run and Handler drive the same methods over HTTP.
// Engine is safe for concurrent use, except that only one caller may use Ask and Take.
type Engine struct {
	*pairing
	*core
	*outbound
	*peerView
	*client
	*blobFetcher
	*gossiper
	*repairer
	*quarantineSharer

	follower *follower
	server   *server
	net      *transport
	mon      *monitor
}

// New returns an engine over a store. It starts nothing.
func New(cfg Config, store Store, host Host) *Engine {
	if cfg.AckTimeout == 0 {
		cfg.AckTimeout = AckTimeout
	}
	if cfg.StrictTimeout == 0 {
		cfg.StrictTimeout = StrictTimeout
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.SystemNow == nil {
		cfg.SystemNow = time.Now
	}

	mon := &monitor{now: cfg.Now, log: cfg.Log, lastWarned: map[string]time.Time{}}
	co := newCore(cfg, store, host, mon)
	pair, peer := co.pair, co.peer
	tr := newTransport(cfg, pair.me, peer)

	e := &Engine{pairing: pair, core: co, outbound: co.out, peerView: peer, net: tr, mon: mon}
	e.client = &client{net: tr, pair: pair, peer: peer, mon: mon, now: cfg.Now}
	e.follower = &follower{core: co, net: tr, peer: peer, store: store, mon: mon, now: cfg.Now, wake: make(chan struct{}, 1)}
	e.blobFetcher = &blobFetcher{
		net: tr, peer: peer, blobs: co.blobs, inputs: co.inputs, files: cfg.Files, mon: mon,
		onApplied: co.AcknowledgeApplied, fetchSignal: co.fetchSignal, fetched: make(chan struct{}, 1),
	}
	e.gossiper = &gossiper{
		cfg: cfg, me: pair.me, core: co, peer: peer, store: store, host: host, mon: mon,
		followNow: e.follower.followNow, copies: make(chan packet, 256), outbox: newOutbox(),
	}
	e.repairer = &repairer{interval: cfg.CompareInterval, me: pair.me, core: co, net: tr, store: store, host: host, mon: mon, now: cfg.Now}
	e.quarantineSharer = &quarantineSharer{net: tr, peer: peer, host: host, mon: mon, now: cfg.Now}
	e.server = &server{
		core: co, out: co.out, pair: pair, peer: peer, repairer: e.repairer, quarantines: e.quarantineSharer,
		store: store, blobs: co.blobs, host: host, dispatcher: cfg.Dispatcher, mon: mon, now: cfg.Now,
		queries: map[string]QueryHandler{}, stop: make(chan struct{}), follower: e.follower,
	}
	return e
}

// Committed is called with the rows of a committed transaction, and wakes the peer's long poll if
// necessary.
func (e *Engine) Committed(changed []jobs.Changed) {
	if len(changed) > 0 && e.publish(changed) {
		e.gossipChanges(changed)
	}
}

// Missing returns the reason why the peer may have jobs that this node lacks, apart from ordinary replication lag.
// It returns "" if there are no such jobs.
func (e *Engine) Missing() string { return e.whyIncomplete(e.State()) }
