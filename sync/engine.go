package sync

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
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

// Engine replicates between two nodes. The core is synchronous: Ask, Answer, Take, Step and the rounds
// each do a single step and return. The simulator drives these methods directly; Run and Handler drive
// the same methods over HTTP. Engine is safe for concurrent use, except that only one caller may use
// Ask and Take.
type Engine struct {
	cfg        Config
	store      Store
	blobs      Contents   // nil if the store keeps no blobs
	inputs     InputCache // likewise
	host       Host
	dispatcher Dispatcher              // nil until SetDispatcher
	queries    map[string]QueryHandler // by topic
	now        func() time.Time
	log        *slog.Logger
	me         wire.Identity

	gossip *gossip.Agent // nil without one
	net    network

	mu         sync.Mutex // guards the rest; never held across a call to the store
	state      state
	intake     intake
	waiters    waiters
	peer       peerView
	tail       tail
	news       jobs.LSeq // newest committed that did not come from newsFor
	urgent     jobs.LSeq // likewise, without the rows that only report a lease
	newsFor    jobs.ID   // the peer's boot in its last request
	ackToken   uint64    // the newest token issued: a write waits until the peer returns the token
	ackedToken uint64    // the newest that the peer has returned
	wake       chan struct{}
	minute     marks // past heads, to find the settled rows
	round      round
	count      counters
	compare    compareState
	shared     shared // state of sharing quarantines
	effects    effectQueue
	refillEnd  uint64 // jobs parked under a lower number arrived before the peer's feed was read to the end
	twins      twins

	isCaching     bool // Run fetches the inputs of failed jobs
	isCacheFilled bool // the inputs found missing at this start have been fetched

	fleetLast []byte    // the scheduler's data, as last sent
	fleetTold time.Time // when that was sent

	lastWarned map[string]time.Time // when a warning was last logged, by its subject
}

// peerView is the state that the peer has reported.
type peerView struct {
	hello        wire.Hello
	load         Load
	loadAt       time.Time
	fleetAt      time.Time // when the peer last sent scheduler data
	head         jobs.LSeq
	parkedFrom   jobs.LSeq     // see Request
	heads        marks         // past values of head
	ackToken     uint64        // the newest ack token that the peer issued
	ackTokenBoot jobs.ID       // its boot then
	skew         time.Duration // its clock minus ours, as last seen
	clock        time.Time     // its clock, as last seen
	api          string        // address of its API, host:port
	gossip       string        // address of its gossip
	name         string        // name of the node at these addresses
	addrStored   bool          // these are on the disk
	fetchErr     string        // error of the last blob fetch, "" on success
	refused      string        // why the peer rejects this node, or ""
	hasNoRoom    bool          // its last Dispatch reported no free space
}

// counters count since the start.
type counters struct {
	rowsIn, rowsOut, chunksIn, chunksOut    int64
	timeouts, refusals, badFrames, strays   int64
	copiesIn, copiesOut, copiesDropped      int64
	floorRounds, stolen, resets             int64
	compared, differed, repaired, pairAlarm int64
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
	e := &Engine{
		cfg: cfg, store: store, host: host, now: cfg.Now, log: cfg.Log,
		me: wire.Identity{Node: cfg.Node, Cluster: cfg.Cluster, Store: store.ID(), Boot: store.Boot(),
			ProtoMin: wire.ProtoMin, ProtoMax: wire.ProtoMax, Schema: store.Schema()},
		state:      newState(cfg.Now()),
		waiters:    waiters{byID: map[jobs.ID]*waiter{}},
		minute:     marks{step: time.Second, keep: 2 * int(settledAge/time.Second)},
		lastWarned: map[string]time.Time{},
		news:       store.Head(),
	}
	e.tail.from, e.tail.last, e.urgent = e.news, e.news, e.news
	e.blobs, _ = store.(Contents)
	e.inputs, _ = store.(InputCache)
	e.net.init(e)
	e.state.barrier = e.paired()
	e.peer.api = store.Reading().API
	e.twins.init(e.peer.api != "")
	return e
}

// paired reports whether there is a peer, or one is configured.
func (e *Engine) paired() bool {
	return len(e.cfg.Join) > 0 || e.store.Reading().Peer != ""
}

// head returns the newest lseq committed; mu is held.
func (e *Engine) head() jobs.LSeq { return e.tail.last }

// Committed is called with the rows of a committed transaction, and wakes the peer's long poll if
// necessary.
func (e *Engine) Committed(changed []jobs.Changed) {
	if len(changed) == 0 {
		return
	}
	paired := e.paired()
	e.mu.Lock()
	if paired {
		e.tail.add(changed)
	} else {
		e.tail.skip(changed)
	}
	news := false
	for i := range changed {
		c := &changed[i]
		if c.Via != (jobs.ID{}) && c.Via == e.newsFor {
			continue
		}
		e.news, news = c.LSeq, true
		if !e.isUnawaitedLease(c) {
			e.urgent = c.LSeq
		}
	}
	if news {
		e.wakeRequests()
	}
	synced := e.state.session == SessionSync
	e.mu.Unlock()
	if news && !synced {
		e.gossipNews(changed)
	}
}

// isUnawaitedLease reports whether c is a leased program job for which no write waits; mu is held.
func (e *Engine) isUnawaitedLease(c *jobs.Changed) bool {
	return c.Brief != nil && c.Brief.Run.Phase == jobs.Leased && e.waiters.byID[c.Job.ID] == nil
}

// issueToken issues a new ack token, and ends the peer's long poll, so that the next request returns
// the token; mu is held.
func (e *Engine) issueToken() uint64 {
	e.ackToken++
	e.wakeRequests()
	return e.ackToken
}

// wakeRequests wakes the requests that wait for news; mu is held.
func (e *Engine) wakeRequests() {
	if e.wake != nil {
		close(e.wake)
		e.wake = nil
	}
}

// refuse counts a rejection and logs it, at most once a minute for each code.
func (e *Engine) refuse(r *wire.Refusal) *wire.Refusal {
	e.mu.Lock()
	e.count.refusals++
	e.mu.Unlock()
	e.warn(r.Code, "node rejected", "reason", r.Error())
	return r
}

// warn logs a warning, at most once a minute for each subject.
func (e *Engine) warn(about, msg string, args ...any) {
	now := e.now()
	e.mu.Lock()
	at, ok := e.lastWarned[about]
	quiet := ok && now.Sub(at) < time.Minute
	if !quiet {
		e.lastWarned[about] = now
	}
	e.mu.Unlock()
	if !quiet {
		e.log.Warn(msg, args...)
	}
}

// fleetInterval is how often unchanged data of the scheduler is sent again: the
// response that contained it may have been lost.
const fleetInterval = time.Second

// loadOf returns how busy this node is.
func (e *Engine) loadOf() Load {
	l := e.host.Load()
	l.Parked, l.ParkedFor = e.parkedFor()
	e.addStorage(&l)
	if l.Fleet == nil {
		return l
	}
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if age := now.Sub(e.fleetTold); bytes.Equal(l.Fleet, e.fleetLast) && age >= 0 && age < fleetInterval {
		l.Fleet = nil
		return l
	}
	e.fleetLast, e.fleetTold = l.Fleet, now
	return l
}

// Lost records that the connection to the peer ended early, Refused that the
// peer refused a request.
func (e *Engine) Lost() { e.updateState(func(now time.Time) { e.state.Lost(now) }) }

// Refused records that nothing responds at the peer's address.
func (e *Engine) Refused() { e.updateState(func(now time.Time) { e.state.Refused(now) }) }

// Step applies the timeouts of sessions and waits, and must be called every 50 ms.
func (e *Engine) Step() { e.updateState(func(now time.Time) { e.state.Tick(now) }) }

func (e *Engine) updateState(f func(now time.Time)) {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	was, gone := e.state.session, e.state.gone
	f(now)
	e.minute.note(now, e.tail.last)
	if e.state.update(now, e.tail.last) {
		e.leaveSync()
	}
	e.logSession(was)
	if peer := e.store.Reading().Peer; e.state.gone && !gone && peer != "" {
		e.log.Warn("peer is gone; taking over its jobs as workers need them", "peer", peer)
	}
}

// MayLease reports whether leases may be granted: only after the peer's feed
// was read once since the start, or was out of reach for two seconds. So the
// node does not repeat jobs that the peer has finished meanwhile. For the same
// reason MayLease is false while the node is Stale, or checks an old backup
// against the peer's feed.
func (e *Engine) MayLease() bool {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.state.barrier || e.twins.excludedFor != "" {
		return false
	}
	return !e.isStale(now) && !e.isCheckingObsoleteRows()
}

// MayTakeOver returns the node whose jobs may be taken over now, "" if none.
func (e *Engine) MayTakeOver() string {
	peer := e.store.Reading().Peer
	e.mu.Lock()
	defer e.mu.Unlock()
	if peer == "" || !e.state.gone || e.state.barrier || e.twins.excludedFor != "" {
		return ""
	}
	return peer
}
