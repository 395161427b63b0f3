package sync

import (
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// core is the synchronous protocol: it reads the peer's feed, answers the peer's requests and agrees on
// the floor. It has no goroutine and knows no HTTP.
type core struct {
	retention time.Duration
	pair      *pairing
	store     Store
	blobs     Contents   // nil if the store keeps no blobs
	inputs    InputCache // likewise
	host      Host
	mon       *monitor
	now       func() time.Time
	gossip    *gossip.Agent // nil without one
	wanted    chan struct{} // capacity 1: there may be a blob to fetch

	// mu guards the rest, and is never held across I/O. out and peer share mu and state, because one
	// message of the peer changes all three atomically. No other type takes mu.
	mu        sync.Mutex
	state     state
	out       *outbound
	peer      *peerView
	intake    intake
	minute    marks // past heads, to find the settled rows
	round     round
	effects   effectQueue
	refillEnd uint64 // jobs parked under a lower number arrived before the peer's feed was read to the end

	isCaching     bool // Run fetches the inputs of failed jobs
	isCacheFilled bool // the inputs found missing at this start have been fetched

	fleetLast []byte    // the scheduler's data, as last sent
	fleetTold time.Time // when that was sent
}

func newCore(cfg Config, store Store, host Host, mon *monitor) *core {
	co := &core{
		retention: cfg.Retention, store: store, host: host, mon: mon, now: cfg.Now,
		wanted: make(chan struct{}, 1),
		state:  newState(cfg.Now()),
		minute: marks{step: time.Second, keep: 2 * int(settledAge/time.Second)},
	}
	co.blobs, _ = store.(Contents)
	co.inputs, _ = store.(InputCache)
	me := wire.Identity{Node: cfg.Node, Cluster: cfg.Cluster, Store: store.ID(), Boot: store.Boot(),
		ProtoMin: wire.ProtoMin, ProtoMax: wire.ProtoMax, Schema: store.Schema()}
	co.pair = &pairing{me: me, isJoining: len(cfg.Join) > 0, store: store, blobs: co.blobs, log: cfg.Log}
	co.state.barrier = co.pair.Paired()
	head := store.Head()
	co.out = &outbound{
		ackTimeout: cfg.AckTimeout, strictTimeout: cfg.StrictTimeout, pair: co.pair, mon: mon, now: cfg.Now,
		mu: &co.mu, state: &co.state, waiters: waiters{byID: map[jobs.ID]*waiter{}},
		tail: tail{from: head, last: head}, news: head, urgent: head,
	}
	co.peer = &peerView{pair: co.pair, store: store, mon: mon, now: cfg.Now, mu: &co.mu, state: &co.state, api: store.Reading().API}
	co.peer.twins.init(co.peer.api != "")
	return co
}
