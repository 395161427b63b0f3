package sync

import (
	"bytes"
	"cmp"
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// core is the synchronous part of the protocol: it reads the peer's feed, answers the peer's requests and agrees on the floor.
// It starts no goroutine and does not use HTTP.
type core struct {
	retention    time.Duration
	minRetention time.Duration
	pair         *pairing
	store        Store
	blobs        Contents   // nil if the store keeps no blobs
	inputs       InputCache // nil if the store has no input cache
	files        BlobFiles  // may be nil
	host         Host
	mon          *monitor
	now          func() time.Time
	systemNow    func() time.Time // see notePause
	gossip       *gossip.Agent    // nil if gossip is not running
	fetchSignal  chan struct{}    // capacity 1; signals that there may be a blob to fetch

	// mu guards the rest, and is never held across I/O. out and peer share mu and state, because one
	// message of the peer changes all three atomically. No other type takes mu.
	mu               sync.Mutex
	state            state
	out              *outbound
	peer             *peerView
	feedReader       feedReader
	awaitReason      string // see AwaitPeer
	splitBrain       splitBrain
	decisions        decisions
	headHistory      headHistory // past heads of this node's feed, for the peer's lag and to select rows old enough to compare
	floorRound       floorRound
	wantedFloor      time.Time // see WantFloor
	effects          effectQueue
	initialParkedEnd uint64 // parked jobs numbered below this arrived before the first full read of the peer's feed ended

	awakeAt time.Time // when this process was last seen running, by the system's clock; zero unless tickLoop runs
	pauses  int       // how often a pause has made this node behind

	publishedState State           // the node's state, as last logged
	publishedAt    time.Time       // when publishedState last changed
	stateCtx       context.Context // cancelled and replaced when publishedState changes
	cancelStateCtx context.CancelFunc

	isCaching     bool // Run fetches the inputs of failed jobs
	isCacheFilled bool // the inputs found missing at this start have been fetched

	lastFleetData []byte    // the EC2 scheduler's shared data (Load.Fleet), as last sent
	fleetSentAt   time.Time // when lastFleetData was sent
}

func newCore(cfg Config, store Store, host Host, mon *monitor) *core {
	co := &core{
		retention: cfg.Retention, minRetention: cfg.MinRetention,
		store: store, files: cfg.Files, host: host, mon: mon, now: cfg.Now, systemNow: cfg.SystemNow,
		fetchSignal: make(chan struct{}, 1),
		state:       newState(cfg.Now()),
		headHistory: headHistory{step: time.Second, maxSamples: 2 * int(settledAge/time.Second)},
	}
	co.blobs, _ = store.(Contents)
	co.inputs, _ = store.(InputCache)
	protocol := cmp.Or(cfg.Protocol, wire.ProtoMax)
	me := wire.Identity{Node: cfg.Node, Cluster: cfg.Cluster, Store: store.ID(), Boot: store.Boot(),
		ProtoMin: min(wire.ProtoMin, protocol), ProtoMax: protocol, Schema: store.Schema()}
	co.pair = &pairing{me: me, isJoining: len(cfg.Join) > 0, store: store, log: cfg.Log}
	head := store.Head()
	co.out = &outbound{
		ackTimeout: cfg.AckTimeout, strictTimeout: cfg.StrictTimeout, pair: co.pair, mon: mon, now: cfg.Now,
		mu: &co.mu, state: &co.state, waiters: waiters{byID: map[jobs.ID]*waiter{}},
		tail: tail{from: head, last: head}, lastToSend: head, lastUrgent: head,
	}
	co.peer = &peerView{pair: co.pair, store: store, mon: mon, now: cfg.Now, mu: &co.mu, state: &co.state, api: store.Reading().API}
	co.peer.callCtx, co.peer.cancelCalls = context.WithCancel(context.Background())
	co.peer.twins.init(co.peer.api != "")
	if !co.pair.Paired() {
		co.feedReader.progress = awaitingPeer
	}
	now := cfg.Now()
	co.publishState(now, co.nodeState(now))
	return co
}

// fleetInterval is how often the EC2 scheduler's shared data is resent when unchanged, since the response that contained
// it may have been lost.
const fleetInterval = time.Second

// currentLoad returns this node's load, to be sent to the peer.
func (co *core) currentLoad() Load {
	l := co.host.Load()
	l.Parked, l.ParkedFor = co.parkedStats()
	co.addState(&l)
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	l.MinRetention, l.WantedFloor = co.minRetention, co.wantedFloor
	if l.Fleet == nil {
		return l
	}
	if age := now.Sub(co.fleetSentAt); bytes.Equal(l.Fleet, co.lastFleetData) && age >= 0 && age < fleetInterval {
		l.Fleet = nil
		return l
	}
	co.lastFleetData, co.fleetSentAt = l.Fleet, now
	return l
}

// Lost records that the connection to the peer ended early.
func (co *core) Lost() { co.updateState(func(now time.Time) { co.state.Lost(now) }) }

// Refused records that nothing responds at the peer's address.
func (co *core) Refused() { co.updateState(func(now time.Time) { co.state.Refused(now) }) }

// recordDead records that gossip reports the peer as dead.
func (co *core) recordDead() { co.updateState(func(time.Time) { co.state.Gossip(false) }) }

// connectionLost records that the peer's connection ended during a reply.
func (co *core) connectionLost() {
	co.updateState(func(time.Time) {
		if co.state.openRequests <= 1 { // with more open requests, the peer has already reconnected
			co.state.hasRequested = false
		}
	})
}

// Step applies the timeouts of sessions and waits, and must be called every 50 ms.
func (co *core) Step() { co.updateState(func(now time.Time) { co.state.Tick(now) }) }

func (co *core) updateState(f func(now time.Time)) {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.notePause()
	now := co.now() // after notePause: a tick with a time from before a pause would count the pause twice
	was, gone, wasCutOff := co.state.session, co.state.gone, co.state.isCutOff
	f(now)
	if co.state.isCutOff && !wasCutOff {
		co.peer.abortCalls()
	}
	co.headHistory.record(now, co.out.head())
	if co.state.update(now, co.out.head()) {
		co.out.leaveSync()
	}
	co.logSession(was)
	co.refreshNodeState(now)
	if peer := co.store.Reading().Peer; co.state.gone && !gone && peer != "" && co.awaitReason == "" {
		co.mon.log.Warn("peer is gone; taking over its jobs as workers need them", "peer", peer)
	}
}

// logSession logs a change of the session; mu is held.
func (co *core) logSession(was Session) {
	if co.state.session == SessionCatchup && was < SessionCatchup {
		co.out.issueToken() // ends the peer's long poll; only its next request can move the session to sync
	}
	if co.state.session != was {
		co.mon.log.Info("session", "peer", co.store.Reading().Peer, "is", co.state.session.String(), "was", was.String())
	}
}

// MayLease reports whether leases may be granted: the node is not behind, and the peer has not rejected it in
// favor of another node with the same name (see twin.go).
func (co *core) MayLease() bool {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.nodeState(now) != StateBehind && co.peer.twins.excludedFor == ""
}

// MayTakeOver returns the node whose jobs may be taken over now, "" if none.
func (co *core) MayTakeOver() string {
	peer := co.store.Reading().Peer
	co.mu.Lock()
	defer co.mu.Unlock()
	co.notePause()
	if peer == "" || !co.state.gone || !co.isAlone() || co.peer.twins.excludedFor != "" {
		return ""
	}
	return peer
}
