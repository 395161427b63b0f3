package sync

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// If a copy of a node's data folder is started, or two nodes are started with
// one name, the two have the same identity except for their boots. The valid
// one is the one whose feed their peer follows and still receives. The peer
// rejects the other, which is excluded from the pair from then on: jobs that it
// accepted would reach nobody. A restarted node is not rejected for long, since
// its former boot is silent.

const (
	// twinSure is how long a node is rejected, with the other one heard all the
	// while, until it cannot be a restart.
	twinSure = time.Second
	// doubtPatience is how long new jobs wait while that is not decided.
	doubtPatience = 5 * time.Second
	maxTwins      = 64
	// strangePatience is how long the peer may not know a node that joins it.
	strangePatience = 5 * time.Second
)

// twins is the state of nodes with one name: with the peer's, and with this
// node's. Engine.mu guards it.
type twins struct {
	// Of the peer: when the boot that is followed last sent something, the other
	// boots that were rejected, each since when, and which of them for good.
	heard           time.Time
	rejectedSince   map[jobs.ID]time.Time
	rejectedForGood map[jobs.ID]bool
	// movedTo is the peer according to gossip, at another boot than the one that
	// is still heard.
	movedTo *gossip.Member
	// unknownSince is since when the peer has reported that it does not know this node.
	unknownSince time.Time

	// Of this node: peerResponded is set once its peer has responded, or could
	// not be reached; undecided is closed when it is decided whether this node is
	// the valid one, nil if it is; excludedFor is why it is not.
	peerResponded bool
	undecided     chan struct{}
	excludedFor   string
	gone          chan struct{} // closed when excludedFor is set
}

func (t *twins) init(inDoubt bool) {
	t.rejectedSince, t.rejectedForGood, t.gone = map[jobs.ID]time.Time{}, map[jobs.ID]bool{}, make(chan struct{})
	if inDoubt {
		t.undecided = make(chan struct{})
	}
}

// hearsOtherBoot reports whether this node follows another boot of the peer than this
// one, and still hears it; mu is held.
func (e *Engine) hearsOtherBoot(boot jobs.ID, now time.Time) bool {
	known := e.peer.hello.Boot
	return known != (jobs.ID{}) && known != boot && e.state.lost.IsZero() && now.Sub(e.twins.heard) < silentSync
}

// rejectTwin rejects a node that has the peer's name while the peer is heard.
func (e *Engine) rejectTwin(id wire.Identity) *wire.Refusal {
	now := e.now()
	e.mu.Lock()
	t := &e.twins
	first, refused := t.rejectedSince[id.Boot]
	here := id.Node == e.peer.hello.Node && e.hearsOtherBoot(id.Boot, now)
	switch {
	case !here && !t.rejectedForGood[id.Boot]:
		delete(t.rejectedSince, id.Boot)
		e.mu.Unlock()
		return nil
	case !refused:
		if len(t.rejectedSince) >= maxTwins { // the nodes rejected so far stop by themselves
			clear(t.rejectedSince)
			clear(t.rejectedForGood)
		}
		t.rejectedSince[id.Boot] = now
	case here && now.Sub(first) >= twinSure:
		t.rejectedForGood[id.Boot] = true
	}
	sure, api := t.rejectedForGood[id.Boot], e.peer.api
	e.mu.Unlock()
	if !sure {
		return wire.Refusef(wire.RefusedSameNode, "a node named %s was heard just now at %s", id.Node, api)
	}
	return e.refuse(wire.Refusef(wire.RefusedTwin, "another node named %s runs at %s, and node %s keeps its jobs with that one: "+
		"two nodes need names of their own, and a copy of a data folder must not run beside it", id.Node, api, e.cfg.Node))
}

// heardPeer records that the peer's boot has sent something; mu is held.
func (e *Engine) heardPeer(now time.Time) {
	e.twins.heard, e.twins.unknownSince = now, time.Time{}
	e.settleTwins("")
}

// longUnknown reports whether the peer has not known this node for longer than its
// gossip takes to discover it.
func (e *Engine) longUnknown() bool {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.twins.unknownSince.IsZero() {
		e.twins.unknownSince = now
	}
	return now.Sub(e.twins.unknownSince) >= strangePatience
}

// settleTwins ends the doubt whether this node is the valid one. A reason in no
// means that it is not, until it is restarted; mu is held.
func (e *Engine) settleTwins(no string) {
	t := &e.twins
	t.peerResponded = true
	if no != "" && t.excludedFor == "" {
		t.excludedFor = no
		close(t.gone)
	}
	if t.undecided != nil {
		close(t.undecided)
		t.undecided = nil
	}
}

// doubtTwins records that the peer hears another node of this one's name, for now.
func (e *Engine) doubtTwins() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.twins.peerResponded = true
	if e.twins.undecided == nil && e.twins.excludedFor == "" {
		e.twins.undecided = make(chan struct{})
	}
}

// exclude records that this node is excluded from the pair.
func (e *Engine) exclude(r *wire.Refusal) {
	e.mu.Lock()
	first := e.twins.excludedFor == ""
	e.peer.refused = r.Error()
	e.settleTwins(r.Detail)
	e.mu.Unlock()
	if first {
		e.log.Warn("this node takes no part in the pair, and no new jobs: stop one of the two; if this one is to stay, start it again then", "reason", r.Error())
	}
}

// Outcast returns why this node is excluded from the pair, "" if it is not:
// another node of its name is running, and the peer replicates with that one.
func (e *Engine) Outcast() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.twins.excludedFor
}

// Takes returns an error if this node must accept nothing from clients, since
// the pair would never receive it. Just after a start it may have to wait for
// the peer's first response.
func (e *Engine) Takes(ctx context.Context) error {
	e.mu.Lock()
	doubt, no := e.twins.undecided, e.twins.excludedFor
	e.mu.Unlock()
	if doubt != nil {
		timer := time.NewTimer(doubtPatience)
		defer timer.Stop()
		select {
		case <-doubt:
		case <-timer.C:
			e.mu.Lock()
			e.settleTwins("")
			e.mu.Unlock()
		case <-ctx.Done():
			return ctx.Err()
		}
		no = e.Outcast()
	}
	if no == "" {
		return nil
	}
	return jobs.Errorf(jobs.CodeUnavailable, "this node takes no part in the pair: %s. Use the other one. To have this one stay, stop the other and start this again", no).Retry(outcastRetry)
}

// outcastRetry is how long a client should wait after such an error.
const outcastRetry = 10 * time.Second
