package sync

import (
	"time"

	"workmanager/jobs"
)

// Peer is this node's view of its peer.
type Peer struct {
	Node    string // "" while no peer is known
	Session Session
	Since   time.Time // when the session entered this state
	Reason  string    // why writes are local, "" if they are not
	Refused string    // why the peer rejects this node, or ""
	Boot    jobs.ID
	API     string
	Gossip  string
	Alive   bool // according to gossip
	Gone    bool // the peer's jobs may be taken over

	IsRejoining bool // the peer is behind, but is about to serve

	Load      Load
	LoadFresh bool
	FleetAt   time.Time // when Load.Fleet was last sent, zero if the peer has no fleet
	HeardAt   time.Time

	// UnderReplicated is an upper bound on the number of this node's rows that the peer lacks, and Lag is the age of the
	// oldest of them. Behind and BehindFor are the same two figures for rows of the peer that this node lacks.
	UnderReplicated int64
	Lag             time.Duration
	Behind          int64
	BehindFor       time.Duration
	Parked          int64         // jobs waiting for blobs from the peer
	ParkedFor       time.Duration // age of the oldest parked job
	ParkedWhy       string        // error of the last blob fetch, "" on success
	Refilling       bool          // the peer's feed is being backfilled
	Complete        bool          // this node has read the peer's feed to the end since starting
	PeerComplete    bool          // the peer has read our feed to the end since starting
	Skew            time.Duration // the peer's clock minus this node's

	Floor, Promise time.Time
	Compare        CompareStatus
	Counters       Counters
}

// Counters holds event counts since the node started.
type Counters struct {
	RowsIn, RowsOut                      int64 // rows received and sent through the feed
	AckTimeouts, Refusals, BadFrames     int64 // writes that timed out, rejections of other nodes, invalid messages received
	Strangers                            int64 // nodes rejected from gossip
	CopiesIn, CopiesOut, CopiesDropped   int64 // row copies received, sent and dropped by gossip
	FloorRounds, Stolen, Resets          int64 // floors agreed, jobs taken from the live peer, resets of the peer's cursor
	Compared, Differed, Repaired, Alarms int64 // ranges compared, ranges that differed, rows repaired, rows that were damaged or differed again
}

// Peer returns a snapshot of this node's view of its peer. Its cost does not depend on the number of jobs.
func (e *Engine) Peer() Peer {
	p := e.snapshot()
	e.addStatus(&p)
	return p
}

// snapshot returns a Peer without the status of comparisons.
func (co *core) snapshot() Peer {
	r := co.store.Reading()
	floor, promise := co.store.Floor()
	now := co.now()

	co.mu.Lock()
	defer co.mu.Unlock()
	s, c := &co.state, &co.mon.count
	p := Peer{
		Node: r.Peer, Session: s.session, Since: s.since, Reason: co.out.reason(), Refused: co.peer.refused,
		Boot: co.peer.hello.Boot, API: co.peer.api, Gossip: co.peer.gossip, Alive: s.isGossipAlive, Gone: s.gone,
		Load: co.peer.load, LoadFresh: s.Fresh(now) && now.Sub(co.peer.loadAt) < 5*deadSilenceLimit, HeardAt: s.lastFrameAt, FleetAt: co.peer.fleetAt,
		UnderReplicated: int64(co.out.head() - s.peerCursor.At), Lag: s.recentHeads.age(now, s.peerCursor.At),
		Behind: int64(max(co.peer.head-r.Cursor.At, 0)), BehindFor: co.peer.heads.age(now, r.Cursor.At),
		Refilling: r.Cursor.Refilling(), Complete: co.isComplete(), PeerComplete: s.peerComplete && !s.peerCursor.Refilling(),
		Skew: co.peer.skew, Floor: floor, Promise: promise,
		Counters: Counters{RowsIn: c.rowsIn.Load(), RowsOut: c.rowsOut.Load(), AckTimeouts: c.timeouts.Load(), Refusals: c.refusals.Load(), BadFrames: c.badFrames.Load(),
			Strangers: c.rejectedNodes.Load(), CopiesIn: c.copiesIn.Load(), CopiesOut: c.copiesOut.Load(), CopiesDropped: c.copiesDropped.Load(),
			FloorRounds: c.floorRounds.Load(), Stolen: c.stolen.Load(), Resets: c.resets.Load()},
	}

	p.IsRejoining = co.decisions.isPeerRejoining(now)
	p.Parked, p.ParkedFor = co.parkedStats()
	if p.Parked > 0 {
		p.ParkedWhy = co.peer.fetchErr
	}

	if co.out.requesterBoot == co.peer.hello.Boot && s.peerCursor.Boot != (jobs.ID{}) && s.peerCursor.At >= co.out.lastToSend { // the peer's unread rows came from the peer
		p.UnderReplicated, p.Lag = 0, 0
	}
	if s.peerCursor.Refilling() {
		p.UnderReplicated += int64(s.peerCursor.BackTo - s.peerCursor.BackAt)
	}
	if r.Cursor.Refilling() {
		p.Behind += int64(r.Cursor.BackTo - r.Cursor.BackAt)
	}
	if !co.pair.Paired() {
		p.UnderReplicated, p.Lag = 0, 0
	}

	return p
}
