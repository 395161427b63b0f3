package sync

import (
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// peerView is what this node knows about the peer: its addresses, release and load, and which of its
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
	fleetAt      time.Time // when the peer last sent scheduler data
	head         jobs.LSeq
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

// identity returns the identity in the peer's last hello, zero before the first.
func (v *peerView) identity() wire.Identity {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.hello.Identity
}

// isUp reports whether there is a session whose connection has not been lost.
func (v *peerView) isUp() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.session != SessionDown && v.state.lost.IsZero()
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
	if v.fetchErr = ""; err != nil {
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
	case v.isOtherBootActive(m.Boot, now), !v.twins.peerResponded && v.api != "" && v.api != m.API: // the known address is tried first
		v.twins.movedTo = &m
	default:
		v.setPeerAddr(&m)
	}
}
