package sync

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// Config configures an Engine. Node, Now and Log are required.
type Config struct {
	Node    string
	Cluster string // nodes of another cluster are rejected
	// Join are gossip addresses of the peer, any of which is enough.
	Join []string
	// API is the address at which the peer reaches this node's API, host:port.
	// An unspecified host means the address at which it sees this node.
	API string
	// GossipKeys encrypt gossip, 32 bytes each, the first for sending; none: no encryption. Dial
	// connects over TLS to the API of the named node, and to no other; nil: plain HTTP. Both are for a
	// shared network.
	GossipKeys [][]byte
	Dial       func(ctx context.Context, addr, node string) (net.Conn, error)
	// Muted suppresses gossip once the peer is found: for tests, which must all pass without gossip.
	Muted bool
	// Retention is how long an ended job is kept.
	Retention time.Duration
	// CompareInterval is how often rows are compared for silent divergence.
	CompareInterval time.Duration
	// AckTimeout and StrictTimeout bound how long a write waits for the peer;
	// zero is the package's default.
	AckTimeout, StrictTimeout time.Duration
	Now                       func() time.Time
	Log                       *slog.Logger
}

// Load is how busy a node is.
type Load = wire.Load

// Host is the node's side of the peer's calls, and is safe for concurrent use.
type Host interface {
	// Load returns how busy the node is. It must not block.
	Load() Load
	// Arrived is called with the rows that came from the peer, after their commit.
	Arrived(changed []jobs.Changed)
	// Find returns a job as known locally, without asking the peer.
	Find(ctx context.Context, id jobs.ID) (jobs.View, bool, error)
	// PullHere does this node's part of a consuming pull that the peer runs.
	PullHere(ctx context.Context, c PullCall) (PullReply, error)
	// ConsumeHere is the same for a peer of an earlier release: results of this home are returned and
	// marked as delivered. With again, only the results that the key has received before are returned.
	ConsumeHere(ctx context.Context, top int, key string, again bool) ([]jobs.Result, error)
	// GiveAway moves up to max waiting jobs to another home, if worthwhile, and returns the jobs.
	GiveAway(ctx context.Context, to string, max int) ([]jobs.ID, error)
}

// Engine replicates between two nodes. It connects the parts that the package comment lists, and exports
// their methods. It has no state of its own, and no part refers to it.
//
// Ask, Answer, Take, Step and the rounds each do a single step and return. The simulator drives these
// methods directly; Run and Handler drive the same methods over HTTP. Engine is safe for concurrent use,
// except that only one caller may use Ask and Take.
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
	mon := &monitor{now: cfg.Now, log: cfg.Log, lastWarned: map[string]time.Time{}}
	co := newCore(cfg, store, host, mon)
	pair, peer := co.pair, co.peer
	tr := newTransport(cfg, pair.me, peer)
	e := &Engine{pairing: pair, core: co, outbound: co.out, peerView: peer, net: tr, mon: mon}
	e.client = &client{net: tr, pair: pair, peer: peer, mon: mon, now: cfg.Now, isPeerSilentlyStale: co.isPeerSilentlyStale}
	e.follower = &follower{core: co, net: tr, peer: peer, store: store, mon: mon, now: cfg.Now, kick: make(chan struct{}, 1)}
	e.blobFetcher = &blobFetcher{
		net: tr, peer: peer, blobs: co.blobs, inputs: co.inputs, mon: mon,
		onApplied: co.AcknowledgeApplied, wanted: co.wanted, fetched: make(chan struct{}, 1),
	}
	e.gossiper = &gossiper{
		cfg: cfg, me: pair.me, core: co, peer: peer, store: store, host: host, mon: mon,
		followNow: e.follower.followNow, copies: make(chan packet, 256), outbox: newOutbox(),
	}
	e.repairer = &repairer{interval: cfg.CompareInterval, me: pair.me, core: co, net: tr, store: store, host: host, mon: mon, now: cfg.Now}
	e.quarantineSharer = &quarantineSharer{net: tr, peer: peer, host: host, mon: mon, now: cfg.Now}
	e.server = &server{
		core: co, out: co.out, pair: pair, peer: peer, repairer: e.repairer, quarantines: e.quarantineSharer,
		store: store, blobs: co.blobs, host: host, mon: mon, now: cfg.Now,
		queries: map[string]QueryHandler{}, stop: make(chan struct{}),
	}
	return e
}

// Paired reports whether there is a peer, or one is configured.
func (p *pairing) Paired() bool {
	return p.isJoining || p.store.Reading().Peer != ""
}

// head returns the newest lseq committed; mu is held.
func (o *outbound) head() jobs.LSeq { return o.tail.last }

// Committed is called with the rows of a committed transaction, and wakes the peer's long poll if
// necessary.
func (e *Engine) Committed(changed []jobs.Changed) {
	if len(changed) > 0 && e.publish(changed) {
		e.gossipNews(changed)
	}
}

// publish adds committed rows to the tail. It reports whether they are news to a peer that is out of sync.
func (o *outbound) publish(changed []jobs.Changed) bool {
	paired := o.pair.Paired()
	o.mu.Lock()
	defer o.mu.Unlock()
	if paired {
		o.tail.add(changed)
	} else {
		o.tail.skip(changed)
	}
	news := false
	for i := range changed {
		c := &changed[i]
		if c.Via != (jobs.ID{}) && c.Via == o.newsFor {
			continue
		}
		o.news, news = c.LSeq, true
		if !o.isUnawaitedLease(c) {
			o.urgent = c.LSeq
		}
	}
	if news {
		o.wakeRequests()
	}
	return news && o.state.session != SessionSync
}

// isUnawaitedLease reports whether c is a leased program job for which no write waits; mu is held.
func (o *outbound) isUnawaitedLease(c *jobs.Changed) bool {
	return c.Brief != nil && c.Brief.Run.Phase == jobs.Leased && o.waiters.byID[c.Job.ID] == nil
}

// issueToken issues a new ack token, and ends the peer's long poll, so that the next request returns
// the token; mu is held.
func (o *outbound) issueToken() uint64 {
	o.ackToken++
	o.wakeRequests()
	return o.ackToken
}

// wakeRequests wakes the requests that wait for news; mu is held.
func (o *outbound) wakeRequests() {
	if o.wake != nil {
		close(o.wake)
		o.wake = nil
	}
}

// refuse counts a rejection and logs it, at most once a minute for each code.
func (m *monitor) refuse(r *wire.Refusal) *wire.Refusal {
	m.count.refusals.Add(1)
	m.warn(r.Code, "node rejected", "reason", r.Error())
	return r
}

// warn logs a warning, at most once a minute for each subject.
func (m *monitor) warn(about, msg string, args ...any) {
	now := m.now()
	m.mu.Lock()
	at, ok := m.lastWarned[about]
	quiet := ok && now.Sub(at) < time.Minute
	if !quiet {
		m.lastWarned[about] = now
	}
	m.mu.Unlock()
	if !quiet {
		m.log.Warn(msg, args...)
	}
}

// fleetInterval is how often unchanged data of the scheduler is sent again: the
// response that contained it may have been lost.
const fleetInterval = time.Second

// loadOf returns how busy this node is.
func (co *core) loadOf() Load {
	l := co.host.Load()
	l.Parked, l.ParkedFor = co.parkedFor()
	co.addStorage(&l)
	if l.Fleet == nil {
		return l
	}
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	if age := now.Sub(co.fleetTold); bytes.Equal(l.Fleet, co.fleetLast) && age >= 0 && age < fleetInterval {
		l.Fleet = nil
		return l
	}
	co.fleetLast, co.fleetTold = l.Fleet, now
	return l
}

// Lost records that the connection to the peer ended early.
func (co *core) Lost() { co.updateState(func(now time.Time) { co.state.Lost(now) }) }

// Refused records that nothing responds at the peer's address.
func (co *core) Refused() { co.updateState(func(now time.Time) { co.state.Refused(now) }) }

// recordDead records that gossip reports the peer as dead.
func (co *core) recordDead() { co.updateState(func(time.Time) { co.state.Gossip(false) }) }

// Step applies the timeouts of sessions and waits, and must be called every 50 ms.
func (co *core) Step() { co.updateState(func(now time.Time) { co.state.Tick(now) }) }

func (co *core) updateState(f func(now time.Time)) {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	was, gone := co.state.session, co.state.gone
	f(now)
	co.minute.note(now, co.out.head())
	if co.state.update(now, co.out.head()) {
		co.out.leaveSync()
	}
	co.logSession(was)
	if peer := co.store.Reading().Peer; co.state.gone && !gone && peer != "" {
		co.mon.log.Warn("peer is gone; taking over its jobs as workers need them", "peer", peer)
	}
}

// MayLease reports whether leases may be granted: only after the peer's feed
// was read once since the start, or was out of reach for two seconds. So the
// node does not repeat jobs that the peer has finished meanwhile. For the same
// reason MayLease is false while the node is Stale, or checks an old backup
// against the peer's feed.
func (co *core) MayLease() bool {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.state.barrier || co.peer.twins.excludedFor != "" {
		return false
	}
	return !co.isStale(now) && !co.isCheckingObsoleteRows()
}

// MayTakeOver returns the node whose jobs may be taken over now, "" if none.
func (co *core) MayTakeOver() string {
	peer := co.store.Reading().Peer
	co.mu.Lock()
	defer co.mu.Unlock()
	if peer == "" || !co.state.gone || co.state.barrier || co.peer.twins.excludedFor != "" {
		return ""
	}
	return peer
}
