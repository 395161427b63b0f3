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
	r := e.store.Reading()
	floor, promise := e.store.Floor()
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	s, c := &e.state, &e.count
	p := Peer{
		Node: r.Peer, Session: s.session, Since: s.since, Reason: e.reason(), Refused: e.peer.refused,
		Boot: e.peer.hello.Boot, API: e.peer.api, Gossip: e.peer.gossip, Alive: s.gossip, Gone: s.gone,
		Load: e.peer.load, LoadFresh: s.Fresh(now) && now.Sub(e.peer.loadAt) < 5*silentGone, HeardAt: s.heard, FleetAt: e.peer.fleetAt,
		UnderReplicated: int64(e.tail.last - s.theirs.At), Lag: s.recent.age(now, s.theirs.At),
		Behind: int64(max(e.peer.head-r.Cursor.At, 0)), BehindFor: e.peer.heads.age(now, r.Cursor.At),
		Refilling: r.Cursor.Refilling(), Complete: e.isComplete(), PeerComplete: s.peerComplete && !s.theirs.Refilling(),
		Skew: e.peer.skew, Floor: floor, Promise: promise, Compare: e.compare.status(),
		Counters: Counters{RowsIn: c.rowsIn, RowsOut: c.rowsOut, AckTimeouts: c.timeouts, Refusals: c.refusals, BadFrames: c.badFrames,
			Strangers: c.strays, CopiesIn: c.copiesIn, CopiesOut: c.copiesOut, CopiesDropped: c.copiesDropped,
			FloorRounds: c.floorRounds, Stolen: c.stolen, Resets: c.resets,
			Compared: c.compared, Differed: c.differed, Repaired: c.repaired, Alarms: c.pairAlarm},
	}
	if p.Parked, p.ParkedFor = e.parkedFor(); p.Parked > 0 {
		p.ParkedWhy = e.peer.fetchErr
	}
	if e.newsFor == e.peer.hello.Boot && s.theirs.Boot != (jobs.ID{}) && s.theirs.At >= e.news { // the peer's unread rows came from the peer
		p.UnderReplicated, p.Lag = 0, 0
	}
	if s.theirs.Refilling() {
		p.UnderReplicated += int64(s.theirs.BackTo - s.theirs.BackAt)
	}
	if r.Cursor.Refilling() {
		p.Behind += int64(r.Cursor.BackTo - r.Cursor.BackAt)
	}
	if !e.paired() {
		p.UnderReplicated, p.Lag = 0, 0
	}
	return p
}

// KeepsRetries reports whether the peer's release supports retries of failed jobs, and whether the
// peer has reported its release since this node started. An older peer would revert a retried job to
// failed, on both nodes.
func (e *Engine) KeepsRetries() (keeps, said bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.hello.Schema >= wire.SchemaRetries, e.peer.hello.Schema > 0
}

// KeepsContents is like KeepsRetries for program jobs.
func (e *Engine) KeepsContents() (keeps, said bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.hello.ProtoMax >= wire.ProtoPrograms, e.peer.hello.ProtoMax > 0
}

// KeepsSchedules is like KeepsRetries for what jobs.NeedsSchedules describes.
func (e *Engine) KeepsSchedules() (keeps, said bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.hello.ProtoMax >= wire.ProtoSchedules, e.peer.hello.ProtoMax > 0
}

// ReadsTicketTerms is like KeepsRetries for tickets that carry the terms of their lease.
func (e *Engine) ReadsTicketTerms() (reads, said bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.hello.ProtoMax >= wire.ProtoTicketTerms, e.peer.hello.ProtoMax > 0
}

// Skew returns the peer's clock minus this node's, as last seen.
func (e *Engine) Skew() time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.skew
}

// Paired reports whether there is a peer, or one is configured.
func (e *Engine) Paired() bool { return e.paired() }

// Connected reports whether the peer can be reached.
func (e *Engine) Connected() bool {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.api != "" && (e.state.Fresh(now) || e.state.committing)
}

// PeerClock returns the time that the peer has just reported. It returns false while the peer is away.
func (e *Engine) PeerClock() (_ time.Time, ok bool) {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.peer.clock, e.state.Fresh(now)
}

// Denies reports whether a job that this node does not have exists nowhere,
// given the error of asking the peer: nil if the peer does not have it either.
// Jobs submitted to the peer while the two are disconnected exist only there,
// however complete this node's copy was before.
func (e *Engine) Denies(asked error) bool {
	if !e.paired() || asked == nil {
		return true
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return jobs.Broken(jobs.RuleAskBeforeDenying) && e.state.complete
}

// Unasked explains why the peer is unreachable, with a hint.
func (e *Engine) Unasked() string {
	name := e.store.Reading().Peer
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	away := now.Sub(e.state.since)
	switch {
	case name == "" && e.peer.refused == "":
		return "the peer has never answered. Start it, or start this node without --join if there is no peer"
	case e.peer.refused != "":
		return "the peer rejects this node: " + e.peer.refused
	case e.state.session >= SessionCatchup || away < longAway:
		return fmt.Sprintf("node %s is not responding. Try again, or send the request to that node", name)
	}
	return fmt.Sprintf("node %s has not answered for %s. Send the request to that node, or restart it; if it is lost permanently, start an empty node with the same name", name, away.Round(time.Second))
}

// Missing explains why the peer may have jobs that this node lacks, apart from
// ordinary replication lag. It returns "" if there are no such jobs.
func (e *Engine) Missing() string {
	if !e.paired() {
		return ""
	}
	r := e.store.Reading()
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case r.Peer == "":
		return "the peer has never answered; its jobs are not listed"
	case r.Amnesia || r.Cursor.Refilling():
		return fmt.Sprintf("still catching up with node %s; some of its jobs are not listed yet", r.Peer)
	case !e.state.Fresh(now) && !e.state.committing:
		return fmt.Sprintf("node %s is down; jobs submitted to it since then are not listed", r.Peer)
	}
	return ""
}

// longAway is how long a peer is silent before only an operator can bring it back.
const longAway = 30 * time.Second

// Unsynced returns why a write would not wait for the peer, "" if it would.
func (e *Engine) Unsynced() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.reason()
}

// Replicated returns whether the peer has the row with lseq l, and why not.
func (e *Engine) Replicated(l jobs.LSeq) jobs.Durability {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case !e.paired():
		return jobs.Durability{Reason: reasonNone}
	case e.state.theirs.Boot != (jobs.ID{}) && e.state.theirs.Covers(l):
		return jobs.Durability{Both: true}
	}
	d := jobs.Durability{Reason: e.state.reason()}
	if d.Reason == "" {
		d.Reason = reasonTimeout
	}
	return d
}
