package sync

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// peerView is the peer's last reported state: its addresses, release and load, and which of its
// boots is followed.
type peerView struct {
	pair  *pairing
	store Store
	mon   *monitor
	now   func() time.Time

	mu           *sync.Mutex // core.mu; guards the rest
	state        *state
	twins        twins
	hello        wire.Hello
	load         Load
	loadAt       time.Time
	fleetAt      time.Time // when the peer last sent its EC2 scheduler's shared data (Load.Fleet)
	head         jobs.LSeq
	heads        headHistory   // past values of head
	ackToken     uint64        // the newest ack token that the peer issued
	ackTokenBoot jobs.ID       // the peer's boot that issued ackToken
	skew         time.Duration // the peer's clock minus this node's, as last seen
	clock        time.Time     // the peer's clock, as last seen
	api          string        // address of the peer's API, host:port
	gossip       string        // the peer's gossip address
	name         string        // name of the node at these addresses
	addrStored   bool          // the addresses are saved in the store
	fetchErr     string        // error of the last blob fetch, "" on success
	refused      string        // why the peer rejects this node, or ""

	tooOld   string    // the refusal of a peer that is too old, or ""
	tooOldAt time.Time // when that peer last answered

	failedToStoreAt time.Time // when the peer last reported that it cannot store

	callCtx     context.Context // cancelled and replaced when the peer's feed stops arriving
	cancelCalls context.CancelFunc
}

// callContext returns a context that is done when the peer's feed next stops arriving.
func (v *peerView) callContext() context.Context {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.callCtx
}

// abortCalls ends the calls that wait for the peer; mu is held.
func (v *peerView) abortCalls() {
	v.cancelCalls()
	v.callCtx, v.cancelCalls = context.WithCancel(context.Background())
}

// identity returns the identity in the peer's last hello, zero before the first.
func (v *peerView) identity() wire.Identity {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.hello.Identity
}

// isNewBoot reports whether no frame of this boot of the peer has arrived yet.
func (v *peerView) isNewBoot(boot jobs.ID) bool { return v.identity().Boot != boot }

// isUp reports whether there is a session whose connection has not been lost.
func (v *peerView) isUp() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.session != SessionDown && v.state.disconnectedAt.IsZero()
}

func (v *peerView) recordRefusal(r *wire.Refusal) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.refused = r.Error()
}

// recordFetch records the outcome of a blob fetch.
func (v *peerView) recordFetch(err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.fetchErr = ""
	if err != nil {
		v.fetchErr = clipText(err.Error())
	}
}

// recordMember records that gossip reports the peer as alive.
func (v *peerView) recordMember(m gossip.Member) {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state.Gossip(true)
	switch {
	case v.twins.confirmed[m.Boot]:
	case v.isOtherBootActive(m.Boot, now), !v.twins.peerResponded && v.api != "" && v.api != m.API:
		// Keep the known address for now: another boot is still active there, or it has not been tried yet.
		v.twins.movedTo = &m
	default:
		v.setPeerAddr(&m)
	}
}

// setPeerAddr records the peer's new addresses; mu is held.
func (v *peerView) setPeerAddr(m *gossip.Member) {
	v.api = m.API
	v.gossip = m.Gossip
	v.name = m.Node
	v.addrStored = false
	v.twins.movedTo = nil
}

// storePeerAddrs stores the peer's addresses, so that a restart finds the peer without gossip. It waits until
// the node that gossip reported at those addresses is the one whose feed this node reads.
func (v *peerView) storePeerAddrs(ctx context.Context) error {
	peer := v.store.Reading().Peer
	v.mu.Lock()
	due := !v.addrStored && v.api != "" && v.name == peer
	api, gossip := v.api, v.gossip
	v.mu.Unlock()
	if !due {
		return nil
	}
	if err := v.store.SetPeer(ctx, peer, api, gossip); err != nil {
		return fmt.Errorf("record the peer's address: %w", err)
	}
	v.mu.Lock()
	v.addrStored = v.api == api && v.gossip == gossip
	v.mu.Unlock()
	return nil
}

// peerAddr returns the address of the peer's API, "" if it is not known yet.
func (v *peerView) peerAddr() string {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	if m := v.twins.movedTo; m != nil && v.twins.peerResponded && !v.twins.confirmed[m.Boot] && !v.isOtherBootActive(m.Boot, now) {
		v.setPeerAddr(m)
	}
	return v.api
}

// fallbackAddr returns the IP address at which gossip found the peer, with the port of addr. It returns "" unless
// addr is the peer's advertised address and has a host name.
func (v *peerView) fallbackAddr(addr string) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	host, port, _ := net.SplitHostPort(addr)
	ip, _, _ := net.SplitHostPort(v.gossip)
	if addr != v.api || ip == "" || net.ParseIP(host) != nil {
		return ""
	}
	return net.JoinHostPort(ip, port)
}

// peerName returns the name of the present or last peer, "" if there never was
// one.
func (v *peerView) peerName() string {
	if known := v.store.Reading().Peer; known != "" {
		return known
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.name
}

// idleTimeout returns how long a request may wait for its first frame.
func (v *peerView) idleTimeout() time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	return deadSilenceLimit*time.Duration(v.state.timeoutFactor) + firstFrameMargin
}

// recordFrame records a frame that carries no status of the peer. On a slow link, only rows arrive.
func (v *peerView) recordFrame() {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state.Heard(now, true)
}

// recordHeartbeat records a heartbeat of the peer.
func (v *peerView) recordHeartbeat(h wire.Heartbeat) {
	hasReadAll := v.hasRead(h.Head) && !v.store.Reading().Cursor.Refilling()
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	if hasReadAll { // an idle long poll is no lag
		v.state.recordReadToEnd(now, now)
	}
	v.state.Heard(now, true)
	v.markPeerActive(now)
	v.head = h.Head
	v.skew = h.Now.Sub(now)
	v.clock = h.Now
	v.heads.record(now, h.Head)
	v.recordLoad(now, h.Load, true)
}

// recordLoad records how busy the peer is. The data of the peer's EC2 scheduler (Load.Fleet) stays until replaced,
// or until the peer restarts; mu is held.
func (v *peerView) recordLoad(now time.Time, l Load, isSameBoot bool) {
	switch {
	case l.Fleet != nil:
		v.fleetAt = now
	case isSameBoot:
		l.Fleet = v.load.Fleet
	default:
		v.fleetAt = time.Time{}
	}
	v.load, v.loadAt = l, now
	if l.Storage == wire.StorageFails {
		v.failedToStoreAt = now
	}
}

// hasRead reports whether this node has read the feed of the peer's current boot up to l.
func (v *peerView) hasRead(l jobs.LSeq) bool {
	c := v.store.Reading().Cursor
	v.mu.Lock()
	defer v.mu.Unlock()
	return c.Boot == v.hello.Boot && c.Covers(l)
}

// HasReceivedHello reports whether the peer has answered since this node started.
func (v *peerView) HasReceivedHello() bool { return v.identity().Node != "" }

// Skew returns the peer's clock minus this node's, as last seen.
func (v *peerView) Skew() time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.skew
}

// Connected reports whether the peer can be reached.
func (v *peerView) Connected() bool {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	isAlive := v.state.Fresh(now) || v.state.committing
	return v.api != "" && isAlive
}

// PeerClock returns the time that the peer has just reported. It returns false while the peer is away.
func (v *peerView) PeerClock() (_ time.Time, ok bool) {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.clock, v.state.Fresh(now)
}

// Denies reports whether a job that this node lacks is certain to exist on neither node. Its argument is the error from
// looking up the job at the peer, nil if the peer lacks the job too. Jobs submitted to the peer while the two are
// disconnected exist only there, however complete this node's copy was before.
func (v *peerView) Denies(lookupErr error) bool {
	return !v.pair.Paired() || lookupErr == nil
}

// Unasked returns the reason why the peer could not be queried, with a hint for the operator.
func (v *peerView) Unasked() string {
	name := v.store.Reading().Peer
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	downtime := now.Sub(v.state.since)
	switch {
	case name == "" && v.refused == "":
		return "the peer has never answered. Start it, or start this node without --join if there is no peer"
	case v.refused != "":
		return "the peer rejects this node: " + v.refused
	case v.state.session >= SessionCatchup || downtime < longDowntime:
		return fmt.Sprintf("node %s is not responding. Try again, or send the request to that node", name)
	}
	return fmt.Sprintf("node %s has not answered for %s. Send the request to that node, or restart it; if it is lost permanently, start an empty node with the same name", name, downtime.Round(time.Second))
}

// longDowntime is how long a peer must be down before Unasked suggests that an operator intervene.
const longDowntime = 30 * time.Second

// whyIncomplete implements Engine.Missing for a node in the given state.
func (v *peerView) whyIncomplete(state State) string {
	if !v.pair.Paired() {
		return ""
	}
	r := v.store.Reading()
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case r.Peer == "":
		return "the peer has never answered; its jobs are not listed"
	case r.Amnesia || r.Cursor.Refilling():
		return fmt.Sprintf("still catching up with node %s; some of its jobs are not listed yet", r.Peer)
	case !v.state.Fresh(now) && !v.state.committing:
		return fmt.Sprintf("node %s is down; jobs submitted to it since then are not listed", r.Peer)
	case state == StateBehind:
		return fmt.Sprintf("behind node %s; its latest jobs and changes are not listed yet", r.Peer)
	}
	return ""
}
