package sync

import (
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// Peer is this node's view of its peer.
type Peer struct {
	Node    string // "" while none is known
	Session Session
	Since   time.Time // of the session
	Reason  string    // why writes are local, "" if they are not
	Refused string    // why the peer rejects this node, or ""
	Boot    jobs.ID
	API     string
	Gossip  string
	Alive   bool // according to gossip
	Gone    bool // its jobs may be taken over

	Load      Load
	LoadFresh bool
	FleetAt   time.Time // when Load.Fleet was last sent, zero if the peer has no fleet
	HeardAt   time.Time

	// UnderReplicated bounds the rows of this node that the peer may not have,
	// Lag the age of the oldest of them. Behind and BehindFor are the same for
	// rows of the peer that this node does not have.
	UnderReplicated int64
	Lag             time.Duration
	Behind          int64
	BehindFor       time.Duration
	Parked          int64         // jobs waiting for blobs from the peer
	ParkedFor       time.Duration // age of the oldest parked job
	ParkedWhy       string        // error of the last blob fetch, "" on success
	Refilling       bool          // its feed is being backfilled
	Complete        bool          // its feed was read to the end since our start
	PeerComplete    bool          // the peer has read our feed to the end since starting
	Skew            time.Duration // its clock minus ours

	Floor, Promise time.Time
	Compare        CompareStatus
	Counters       Counters
}

// Counters count since the start.
type Counters struct {
	RowsIn, RowsOut                      int64 // by the feed
	AckTimeouts, Refusals, BadFrames     int64
	Strangers                            int64 // rejected from gossip
	CopiesIn, CopiesOut, CopiesDropped   int64 // rows by gossip
	FloorRounds, Stolen, Resets          int64
	Compared, Differed, Repaired, Alarms int64 // ranges, ranges, rows, ranges that differ again
}

// Peer returns the snapshot. It costs the same however many jobs there are.
func (e *Engine) Peer() Peer {
	p := e.snapshot()
	e.addStatus(&p)
	return p
}

// snapshot returns all of Peer but the comparisons.
func (co *core) snapshot() Peer {
	r := co.store.Reading()
	floor, promise := co.store.Floor()
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	s, c := &co.state, &co.mon.count
	p := Peer{
		Node: r.Peer, Session: s.session, Since: s.since, Reason: co.out.reason(), Refused: co.peer.refused,
		Boot: co.peer.hello.Boot, API: co.peer.api, Gossip: co.peer.gossip, Alive: s.gossip, Gone: s.gone,
		Load: co.peer.load, LoadFresh: s.Fresh(now) && now.Sub(co.peer.loadAt) < 5*silentGone, HeardAt: s.heard, FleetAt: co.peer.fleetAt,
		UnderReplicated: int64(co.out.head() - s.theirs.At), Lag: s.recent.age(now, s.theirs.At),
		Behind: int64(max(co.peer.head-r.Cursor.At, 0)), BehindFor: co.peer.heads.age(now, r.Cursor.At),
		Refilling: r.Cursor.Refilling(), Complete: co.isComplete(), PeerComplete: s.peerComplete && !s.theirs.Refilling(),
		Skew: co.peer.skew, Floor: floor, Promise: promise,
		Counters: Counters{RowsIn: c.rowsIn.Load(), RowsOut: c.rowsOut.Load(), AckTimeouts: c.timeouts.Load(), Refusals: c.refusals.Load(), BadFrames: c.badFrames.Load(),
			Strangers: c.strays.Load(), CopiesIn: c.copiesIn.Load(), CopiesOut: c.copiesOut.Load(), CopiesDropped: c.copiesDropped.Load(),
			FloorRounds: c.floorRounds.Load(), Stolen: c.stolen.Load(), Resets: c.resets.Load()},
	}
	if p.Parked, p.ParkedFor = co.parkedFor(); p.Parked > 0 {
		p.ParkedWhy = co.peer.fetchErr
	}
	if co.out.newsFor == co.peer.hello.Boot && s.theirs.Boot != (jobs.ID{}) && s.theirs.At >= co.out.news { // the peer's unread rows came from the peer
		p.UnderReplicated, p.Lag = 0, 0
	}
	if s.theirs.Refilling() {
		p.UnderReplicated += int64(s.theirs.BackTo - s.theirs.BackAt)
	}
	if r.Cursor.Refilling() {
		p.Behind += int64(r.Cursor.BackTo - r.Cursor.BackAt)
	}
	if !co.pair.Paired() {
		p.UnderReplicated, p.Lag = 0, 0
	}
	return p
}

// KeepsRetries reports whether the peer's release supports retries of failed jobs, and whether the
// peer has reported its release since this node started. An older peer would revert a retried job to
// failed, on both nodes.
func (v *peerView) KeepsRetries() (keeps, said bool) {
	id := v.identity()
	return id.Schema >= wire.SchemaRetries, id.Schema > 0
}

// KeepsContents is like KeepsRetries for program jobs.
func (v *peerView) KeepsContents() (keeps, said bool) {
	id := v.identity()
	return id.ProtoMax >= wire.ProtoPrograms, id.ProtoMax > 0
}

// KeepsSchedules is like KeepsRetries for what jobs.NeedsSchedules describes.
func (v *peerView) KeepsSchedules() (keeps, said bool) {
	id := v.identity()
	return id.ProtoMax >= wire.ProtoSchedules, id.ProtoMax > 0
}

// ReadsTicketTerms is like KeepsRetries for tickets that carry the terms of their lease.
func (v *peerView) ReadsTicketTerms() (reads, said bool) {
	id := v.identity()
	return id.ProtoMax >= wire.ProtoTicketTerms, id.ProtoMax > 0
}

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
	return v.api != "" && (v.state.Fresh(now) || v.state.committing)
}

// PeerClock returns the time that the peer has just reported. It returns false while the peer is away.
func (v *peerView) PeerClock() (_ time.Time, ok bool) {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.clock, v.state.Fresh(now)
}

// Denies reports whether a job that this node does not have exists nowhere,
// given the error of asking the peer: nil if the peer does not have it either.
// Jobs submitted to the peer while the two are disconnected exist only there,
// however complete this node's copy was before.
func (v *peerView) Denies(asked error) bool {
	if !v.pair.Paired() || asked == nil {
		return true
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return jobs.Broken(jobs.RuleAskBeforeDenying) && v.state.complete
}

// Unasked explains why the peer is unreachable, with a hint.
func (v *peerView) Unasked() string {
	name := v.store.Reading().Peer
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	away := now.Sub(v.state.since)
	switch {
	case name == "" && v.refused == "":
		return "the peer has never answered. Start it, or start this node without --join if there is no peer"
	case v.refused != "":
		return "the peer rejects this node: " + v.refused
	case v.state.session >= SessionCatchup || away < longAway:
		return fmt.Sprintf("node %s is not responding. Try again, or send the request to that node", name)
	}
	return fmt.Sprintf("node %s has not answered for %s. Send the request to that node, or restart it; if it is lost permanently, start an empty node with the same name", name, away.Round(time.Second))
}

// Missing explains why the peer may have jobs that this node lacks, apart from
// ordinary replication lag. It returns "" if there are no such jobs.
func (v *peerView) Missing() string {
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
	}
	return ""
}

// longAway is how long a peer is silent before only an operator can bring it back.
const longAway = 30 * time.Second

// Unsynced returns why a write would not wait for the peer, "" if it would.
func (o *outbound) Unsynced() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reason()
}

// Replicated returns whether the peer has the row with lseq l, and why not.
func (o *outbound) Replicated(l jobs.LSeq) jobs.Durability {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case !o.pair.Paired():
		return jobs.Durability{Reason: reasonNone}
	case o.state.theirs.Boot != (jobs.ID{}) && o.state.theirs.Covers(l):
		return jobs.Durability{Both: true}
	}
	d := jobs.Durability{Reason: o.state.reason()}
	if d.Reason == "" {
		d.Reason = reasonTimeout
	}
	return d
}
