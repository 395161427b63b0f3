package sync

import (
	"slices"
	"time"

	"workmanager/jobs"
)

// Session is the state of the connection to the peer.
type Session int

// The session states. In SessionSync a write waits for the peer; in the others it returns at once with durability
// "local".
const (
	SessionDown      Session = iota // neither direction works
	SessionConnected                // one of the two directions works
	SessionCatchup                  // both work, and the peer has rows of ours to read
	SessionSync                     // both work, and the peer is up to date
)

// String returns the session's name as status shows it.
func (s Session) String() string {
	return [...]string{"down", "connected", "catchup", "sync"}[s]
}

// Timeouts and limits of the protocol.
const (
	// AckTimeout is how long a write waits for a silent peer before it returns as
	// local.
	AckTimeout = 300 * time.Millisecond
	// StrictTimeout is how long a write with ack=both waits for a silent peer.
	StrictTimeout = 5 * time.Second

	heartbeatInterval   = 100 * time.Millisecond
	syncSilenceLimit    = 600 * time.Millisecond // after this long without a frame, the session leaves sync
	deadSilenceLimit    = time.Second            // after this long without a frame, the peer is dead if gossip agrees
	deadAfterDisconnect = 300 * time.Millisecond // after this long with a lost connection and refused requests, the peer is dead
	// After minRefusalsForDead refused requests, the peer may count as dead even if gossip does not agree.
	minRefusalsForDead = 2
	suspendThreshold   = 300 * time.Millisecond // a longer gap between two ticks means that this process was suspended
	cutOffSilenceLimit = 2 * time.Second        // after this long without a frame, the node is alone, whatever gossip reports
	stallTimeout       = 2 * time.Second        // writes stop waiting for a live peer that confirms nothing for this long
	maxTimeouts        = 3                      // after this many consecutive timeouts, the session leaves sync
	// The session leaves sync if more than maxLagRows rows are unconfirmed, or one has been for more than maxLagAge.
	// It may enter sync with at most enterSyncRows unconfirmed rows.
	maxLagRows                     = 50_000
	maxLagAge                      = 10 * time.Second
	enterSyncRows                  = 512
	minSyncBackoff, maxSyncBackoff = 300 * time.Millisecond, 10 * time.Second // bounds on how long the session stays out of sync after timeouts
	// detector.timeoutFactor is halved once it has been unchanged for falseAlarmAge, and is at most maxTimeoutFactor.
	falseAlarmAge    = 10 * time.Minute
	maxTimeoutFactor = 8
)

// detector decides whether the peer is alive from three signals: the connection (lost or refused), silence on it, and gossip.
// No signal is enough alone, except repeated refusals from a live host. The zero detector has received nothing.
type detector struct {
	started          time.Time
	lastTickAt       time.Time
	lastFrameAt      time.Time // when the last frame arrived; silence is measured from here
	hasReceivedFrame bool      // a frame has arrived since the start
	disconnectedAt   time.Time // when the connection ended; zero if it has not, or if a frame has arrived since
	refusals         int       // requests refused since the last frame
	isGossipAlive    bool      // gossip reports the peer as alive
	isGossipDead     bool      // gossip reports the peer as dead, or has never listed the peer

	gone            bool // the last result of Gone
	timeoutFactor   int  // multiplier of the silence timeout, doubled each time the peer was wrongly declared dead
	factorChangedAt time.Time
}

func newDetector(now time.Time) detector {
	return detector{started: now, lastTickAt: now, lastFrameAt: now, isGossipDead: true, timeoutFactor: 1}
}

// Heard records that a frame or a reply has arrived from the peer. sameBoot is false if the peer has restarted since the last one.
func (d *detector) Heard(now time.Time, sameBoot bool) {
	if d.gone && sameBoot && d.hasReceivedFrame { // the peer was wrongly declared dead
		d.timeoutFactor, d.factorChangedAt = min(2*d.timeoutFactor, maxTimeoutFactor), now
	}
	d.lastFrameAt, d.hasReceivedFrame, d.disconnectedAt, d.refusals, d.gone = now, true, time.Time{}, 0, false
}

// Lost records that the connection ended early.
func (d *detector) Lost(now time.Time) {
	if d.disconnectedAt.IsZero() {
		d.disconnectedAt = now
	}
}

// Refused records that a request was refused: the peer is not listening, or is stopping.
func (d *detector) Refused(now time.Time) {
	d.Lost(now)
	d.refusals++
}

// Gossip records whether gossip reports the peer as alive.
func (d *detector) Gossip(alive bool) { d.isGossipAlive, d.isGossipDead = alive, !alive }

// Tick must be called often. A gap means that this process was suspended, and that time does not count as silence.
func (d *detector) Tick(now time.Time) {
	if gap := now.Sub(d.lastTickAt); gap > suspendThreshold {
		d.lastFrameAt = postpone(d.lastFrameAt, gap, now)
		if !d.disconnectedAt.IsZero() {
			d.disconnectedAt = postpone(d.disconnectedAt, gap, now)
		}
	}
	d.lastTickAt = now
	if d.timeoutFactor > 1 && now.Sub(d.factorChangedAt) > falseAlarmAge {
		d.timeoutFactor, d.factorChangedAt = d.timeoutFactor/2, now
	}
	d.gone = d.isGone(now)
}

// Fresh reports whether the peer has sent something recently.
func (d *detector) Fresh(now time.Time) bool {
	return d.hasReceivedFrame && d.disconnectedAt.IsZero() && now.Sub(d.lastFrameAt) < syncSilenceLimit*time.Duration(d.timeoutFactor)
}

// Silent reports whether the peer has sent nothing for so long that an open request should be cancelled.
func (d *detector) Silent(now time.Time) bool {
	return now.Sub(d.lastFrameAt) >= deadSilenceLimit*time.Duration(d.timeoutFactor)
}

// Gone reports whether the peer counts as dead, so that its jobs may be taken over, as of the last tick. A false alarm costs
// at most one duplicate attempt per worker.
func (d *detector) Gone() bool { return d.gone }

func (d *detector) isGone(now time.Time) bool {
	refuses := !d.disconnectedAt.IsZero() && d.refusals >= minRefusalsForDead && now.Sub(d.disconnectedAt) >= deadAfterDisconnect
	silent := d.Silent(now) || !d.disconnectedAt.IsZero() && now.Sub(d.disconnectedAt) >= deadSilenceLimit
	return refuses || d.isGossipDead && (silent || d.refusals > 0 && now.Sub(d.disconnectedAt) >= deadAfterDisconnect)
}

// headSample is the head of a feed at an instant.
type headSample struct {
	at   time.Time
	head jobs.LSeq
}

// headHistory records past heads, at most one per step, oldest first.
type headHistory struct {
	list       []headSample
	step       time.Duration
	maxSamples int
}

// newHeadHistory returns a history suitable for measuring replication lag.
func newHeadHistory() headHistory {
	return headHistory{step: heartbeatInterval, maxSamples: int(2 * maxLagAge / heartbeatInterval)}
}

func (m *headHistory) record(now time.Time, head jobs.LSeq) {
	if n := len(m.list); n > 0 && now.Sub(m.list[n-1].at) < m.step && !now.Before(m.list[n-1].at) {
		return
	}
	if len(m.list) == m.maxSamples {
		copy(m.list, m.list[1:])
		m.list = m.list[:len(m.list)-1]
	}
	m.list = append(m.list, headSample{now, head})
}

// age returns a lower bound on how long the head has been above l, or 0 if no sample is above l.
func (m *headHistory) age(now time.Time, l jobs.LSeq) time.Duration {
	for _, k := range m.list {
		if k.head > l {
			return max(now.Sub(k.at), 0)
		}
	}
	return 0
}

// before returns the last head recorded at or before t, or 0 if there is none.
func (m *headHistory) before(t time.Time) jobs.LSeq {
	var head jobs.LSeq
	for _, k := range m.list {
		if k.at.After(t) {
			break
		}
		head = k.head
	}
	return head
}

// state is a node's view of the session, guarded by core.mu. It reads no clock: its methods take the current time.
type state struct {
	detector
	session Session
	since   time.Time

	peerCursor    jobs.Cursor // the peer's cursor in this node's feed, valid under this node's boot chain; zero if none
	peerRequestAt time.Time   // when the peer's last request arrived
	progressAt    time.Time   // when the peer last confirmed a row
	openRequests  int         // the peer's open requests
	hasRequested  bool        // the peer has sent a request in this session, with a valid cursor
	complete      bool        // this node has read the peer's feed to its end since starting
	peerComplete  bool        // the peer has read our feed to the end since starting
	timeouts      int         // consecutive writes that timed out
	// syncBackoff is how long the session stays out of sync when the peer is next too slow.
	syncBackoff  time.Duration
	backoffUntil time.Time
	recentHeads  headHistory // past heads of this node's feed, for measuring the lag

	readToEndAt time.Time // when this node last read the peer's feed to its end, or else when it started
	peerReadTo  jobs.LSeq // the head of this node's feed when the peer last read it to its end

	isCutOff   bool // the peer's feed has stopped arriving, as of the last tick
	wasCutOff  bool // recheckPeer has cleared isCutOff, and no frame has arrived since
	committing bool // this node is committing a reply, so silence is not the peer's fault
}

func newState(now time.Time) state {
	return state{
		detector: newDetector(now), since: now, syncBackoff: minSyncBackoff,
		recentHeads: newHeadHistory(), readToEndAt: now,
	}
}

// Tick calls the detector's Tick and updates isCutOff. Before the first frame it ignores Gone, because the nodes may not
// have discovered each other yet.
func (s *state) Tick(now time.Time) {
	s.detector.Tick(now)
	if s.committing { // no frame is read meanwhile; without gossip, a stalled disk would look like a dead peer
		return
	}

	isSilent := now.Sub(s.lastFrameAt) >= cutOffSilenceLimit
	isGone := s.gone && s.hasReceivedFrame
	if isSilent || isGone {
		s.isCutOff = true
	}
}

// Heard calls the detector's Heard and clears isCutOff.
func (s *state) Heard(now time.Time, sameBoot bool) {
	s.detector.Heard(now, sameBoot)
	s.isCutOff, s.wasCutOff = false, false
}

// recheckPeer begins a new wait at a node that was cut off before a pause, since the peer may have returned meanwhile.
func (s *state) recheckPeer(now time.Time) {
	s.isCutOff, s.wasCutOff = false, true
	s.lastFrameAt = now
	if !s.disconnectedAt.IsZero() {
		s.disconnectedAt = now
	}
}

// isFeedArriving reports whether the peer's feed has neither stopped nor been refused.
func (s *state) isFeedArriving() bool { return !s.isCutOff && s.refusals == 0 }

// isPeerReading reports whether the peer is reading this node's feed. A peer sends no request while it commits a reply, so it gets
// more time as long as its own frames arrive.
func (s *state) isPeerReading(now time.Time) bool {
	allowed := syncSilenceLimit * time.Duration(s.timeoutFactor)
	if s.isPeerResponsive(now) {
		allowed = max(allowed, stallTimeout)
	}
	return s.hasRequested && (s.openRequests > 0 || now.Sub(s.peerRequestAt) < allowed)
}

// isPeerResponsive reports whether the peer has sent something recently, or this node was too busy committing to receive it.
func (s *state) isPeerResponsive(now time.Time) bool {
	return s.Fresh(now) || s.committing && s.disconnectedAt.IsZero() && s.hasReceivedFrame
}

// giveUpAt returns when a write that began waiting at the given time stops waiting for the peer, as far
// as is known now: once the peer is silent for timeout, or has confirmed nothing for stallTimeout.
func (s *state) giveUpAt(began, now time.Time, timeout time.Duration) time.Time {
	lastSign := latest(s.lastFrameAt, s.progressAt)
	if s.committing {
		lastSign = now
	}
	silent := lastSign.Add(timeout)
	stalled := latest(began, s.progressAt).Add(stallTimeout)
	return slices.MinFunc([]time.Time{silent, stalled, began.Add(maxLagAge)}, time.Time.Compare)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// recordPeerRequest records a request of the peer, with a cursor that is valid or zero.
func (s *state) recordPeerRequest(now time.Time, c jobs.Cursor, head jobs.LSeq, complete bool) {
	if c.At > s.peerCursor.At {
		s.progressAt = now
	}
	if isAtEnd(c) {
		s.peerReadTo = c.At
	}
	s.peerCursor, s.peerRequestAt, s.hasRequested, s.peerComplete = c, now, true, complete
	s.update(now, head)
	isClose := c.Boot != (jobs.ID{}) && head-c.At <= enterSyncRows
	if s.session == SessionCatchup && isClose && !now.Before(s.backoffUntil) && !s.isStalled(now) {
		s.enter(now, SessionSync)
		s.timeouts = 0
	}
}

// isStalled reports whether the peer has had rows to confirm for stallTimeout and has confirmed none,
// as when its disk is full. Waiting for such a peer would delay every write in vain.
func (s *state) isStalled(now time.Time) bool {
	return now.Sub(s.progressAt) >= stallTimeout && s.recentHeads.age(now, s.peerCursor.At) >= stallTimeout
}

// update applies the passage of time, and reports whether the session has left sync. Only a request of
// the peer makes the session enter sync.
func (s *state) update(now time.Time, head jobs.LSeq) (left bool) {
	s.recentHeads.record(now, head)
	fresh, following := s.isPeerResponsive(now), s.isPeerReading(now)
	next := SessionCatchup
	switch {
	case !fresh && !following:
		next = SessionDown
	case !fresh || !following:
		next = SessionConnected
	case s.session == SessionSync && s.timeouts < maxTimeouts && head-s.peerCursor.At <= maxLagRows && s.recentHeads.age(now, s.peerCursor.At) <= maxLagAge:
		next = SessionSync
	}
	left = s.session == SessionSync && next != SessionSync
	if left && next == SessionCatchup { // the peer is alive but slow, so stay out of sync for a while
		s.backoffUntil = now.Add(s.syncBackoff)
		s.syncBackoff = min(2*s.syncBackoff, maxSyncBackoff)
	}
	if s.session == SessionSync && !left && now.Sub(s.since) > 10*s.syncBackoff {
		s.syncBackoff = minSyncBackoff
	}
	s.enter(now, next)
	return left
}

func (s *state) enter(now time.Time, next Session) {
	if s.session != next {
		s.session, s.since = next, now
	}
}

// reason returns why a write does not wait for the peer, or "" if it does.
func (s *state) reason() string {
	switch s.session {
	case SessionSync:
		return ""
	case SessionCatchup:
		if s.timeouts >= maxTimeouts {
			return reasonSlow
		}
		return reasonCatchup
	}
	return reasonDown
}

// The reasons for a local write. They begin with a machine-readable code.
const (
	reasonNone     = "no peer configured"
	reasonDown     = "peer_down: the peer does not answer"
	reasonCatchup  = "catchup: the peer is catching up"
	reasonSlow     = "peer_slow: the peer confirms too slowly"
	reasonTimeout  = "peer_timeout: the peer did not confirm in time"
	reasonContent  = "content: the peer has the job, and has not confirmed its input or output yet"
	reasonAckLocal = "ack=local: not waited for"
)
