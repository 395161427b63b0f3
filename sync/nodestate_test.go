package sync

import (
	"errors"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/sync/wire"
)

// stateTest drives the core of a node that has just started.
type stateTest struct {
	*core
	now    time.Time
	backTo jobs.LSeq // of this node's cursor

	isUnheard bool // the peer echoes no ack token
}

// pass lets time pass in steps, with a frame before each if hasFrames.
func (s *stateTest) pass(d time.Duration, hasFrames bool) {
	for ; d > 0; d -= stepInterval {
		if hasFrames {
			s.peer.recordFrame()
		}
		s.now = s.now.Add(stepInterval)
		s.Step()
	}
}

// commit records the commit of a chunk that ends at the given position of a feed with the given head.
// A node that rejoins sends its requests until one has followed the peer's echo.
func (s *stateTest) commit(at, head jobs.LSeq, err error) {
	for range 3 {
		s.advanceRejoin(s.now)
		s.commitReply(s.now, at, head, err)
		if !s.isUnheard {
			s.out.ackedToken = s.out.ackToken
		}
		if !s.feedReader.isReturning() || at < head {
			return
		}
	}
}

// commitReply is commit for a chunk that was requested at askedAt.
func (s *stateTest) commitReply(askedAt time.Time, at, head jobs.LSeq, err error) {
	s.peer.recordFrame()
	if !s.state.committing {
		s.feedReader.startedAt = s.now
	}
	s.state.committing = false
	next := jobs.Cursor{At: at, SeenHead: head, BackTo: s.backTo}
	s.feedReader.record(s.now, askedAt, &jobs.Chunk{More: !isAtEnd(next), Next: next}, err, s.peer.load.IsBehind, s.state.peerCursor.Refilling())
	s.Step()
}

func TestNodeState(t *testing.T) {
	jobstest.SkipIfRace(t)
	type events = []func(*stateTest)
	read := func(at, head jobs.LSeq) func(*stateTest) { return func(s *stateTest) { s.commit(at, head, nil) } }
	silence := func(d time.Duration) func(*stateTest) { return func(s *stateTest) { s.pass(d, false) } }
	readAll, readPart := read(9, 9), read(1, 9)
	refuse := func(s *stateTest) { s.commit(9, 9, errors.New("the disk is full")) }
	slowRows := func(s *stateTest) { s.pass(time.Hour, true) }
	cut := silence(cutOffSilenceLimit)
	stall := func(s *stateTest) {
		s.state.committing, s.feedReader.startedAt = true, s.now
		s.pass(time.Minute, false)
	}
	peerRefuses := func(s *stateTest) {
		s.Refused()
		s.Refused()
		s.pass(deadAfterDisconnect, false)
	}
	peerAsks := func(s *stateTest) {
		for range cutOffSilenceLimit / stepInterval {
			s.state.recordPeerRequest(s.now, jobs.Cursor{}, 0, false)
			s.pass(stepInterval, false)
		}
	}
	clockJump := func(s *stateTest) {
		s.now = s.now.Add(time.Hour)
		s.Step()
	}
	clockBack := func(s *stateTest) { s.now = s.now.Add(-time.Hour) }
	paused := func(s *stateTest) {
		s.now = s.now.Add(time.Minute)
		s.simulatePause(time.Minute)
	}
	readOldReply := func(s *stateTest) { s.commitReply(stateEpoch, 9, 9, nil) }
	peerReadsPart := func(s *stateTest) { s.state.peerCursor = jobs.Cursor{At: 1, SeenHead: 9} }
	peerReadsAll := func(s *stateTest) { s.state.peerCursor = jobs.Cursor{At: 9, SeenHead: 9} }
	gossipLosesPeer := func(s *stateTest) { s.recordDead() }
	unpaired := func(s *stateTest) { s.feedReader.progress = awaitingPeer }
	peerBehind := func(s *stateTest) { s.peer.load.IsBehind = true }
	peerFull := func(s *stateTest) { s.peer.load.Storage = wire.StorageFails }
	refills := func(s *stateTest) { s.backTo = 5 }
	peerRefills := func(s *stateTest) { s.state.peerCursor = jobs.Cursor{At: 9, SeenHead: 9, BackTo: 5} }
	unheard := func(s *stateTest) { s.isUnheard = true }
	frames := func(d time.Duration) func(*stateTest) { return func(s *stateTest) { s.pass(d, true) } }
	outrun := events{read(10, 100), read(100, 200)}

	for _, c := range []struct {
		name   string
		events events
		want   State
	}{
		{"just started", nil, StateBehind},
		{"a catch-up of any length", events{readPart, slowRows}, StateBehind},
		{"read to the end", events{readPart, readAll}, StateCurrent},
		{"lag on a slow link", events{readAll, readPart, slowRows}, StateCurrent},

		{"unheard after the start", events{unheard, readAll, frames(maxRejoinWait - stepInterval), readAll}, StateBehind},
		{"unheard after a pause", events{readAll, paused, unheard, readAll}, StateBehind},
		{"unheard for too long", events{unheard, readAll, frames(maxRejoinWait), readAll}, StateCurrent},
		{"unheard for too long, and no later read", events{unheard, readAll, frames(maxRejoinWait)}, StateBehind},

		{"a peer joins", events{unpaired}, StateCurrent},
		{"a peer with many jobs joins", events{unpaired, readPart}, StateBehind},

		{"no frame yet", events{peerRefuses, silence(time.Second)}, StateBehind},
		{"no frame ever", events{cut}, StateAlone},
		{"a short silence", events{readAll, silence(cutOffSilenceLimit - stepInterval)}, StateCurrent},
		{"gossip without frames", events{readAll, cut}, StateAlone},
		{"requests without frames", events{readAll, peerAsks}, StateAlone},
		{"frames without gossip", events{readAll, gossipLosesPeer, slowRows}, StateCurrent},
		{"neither frames nor gossip", events{readAll, gossipLosesPeer, silence(deadSilenceLimit)}, StateAlone},
		{"the peer has died", events{readAll, peerRefuses}, StateAlone},
		{"the clock jumps", events{readAll, clockJump}, StateCurrent},

		{"a pause", events{readAll, paused}, StateBehind},
		{"a pause, and an earlier request", events{readAll, paused, readOldReply}, StateBehind},
		{"a pause, and a later request", events{readAll, paused, readOldReply, readAll}, StateCurrent},
		{"a pause, and the clock is set back", events{readAll, paused, clockBack, readAll}, StateCurrent},
		{"a pause during the catch-up", events{readPart, paused, readOldReply}, StateBehind},
		{"silence before and after a pause", events{silence(time.Second), paused, silence(time.Second)}, StateAlone},
		{"a pause while alone", events{readAll, cut, paused}, StateBehind},
		{"a pause, and the peer is still silent", events{readAll, cut, paused, cut}, StateAlone},
		{"a pause, and the peer is still dead", events{readAll, peerRefuses, paused, silence(deadAfterDisconnect)}, StateAlone},
		{"the peer returns long after a pause", events{readAll, cut, paused, cut, peerBehind, readPart}, StateAlone},
		{"outrun after a pause, beside a peer that is behind", slices.Concat(events{readAll, paused, peerBehind}, outrun), StateAlone},

		{"a cut during the catch-up", events{readPart, cut, readPart}, StateBehind},
		{"after a partition, this node still reads", events{readAll, cut, peerReadsAll, readPart}, StateAlone},
		{"after a partition, the peer still reads", events{readAll, cut, peerReadsPart, readAll}, StateAlone},
		{"after a partition, the peer is behind", events{readAll, cut, peerBehind, readAll}, StateAlone},
		{"after a partition, an earlier reply resumes", events{readAll, cut, peerReadsAll, readOldReply}, StateAlone},
		{"after a partition, both have read all", events{readAll, cut, peerReadsAll, readAll}, StateCurrent},

		{"outrun beside a current peer", outrun, StateBehind},
		{"outrun beside a peer that is behind", slices.Concat(events{peerBehind}, outrun), StateAlone},
		{"gaining on a peer that is behind", events{peerBehind, read(10, 100), read(100, 120), read(120, 125)}, StateBehind},
		{"outrun while this node refills", slices.Concat(events{peerBehind, refills}, outrun), StateBehind},
		{"outrun while the peer refills", slices.Concat(events{peerBehind, peerRefills}, outrun), StateAlone},
		{"outrun while both refill", slices.Concat(events{peerBehind, refills, peerRefills}, outrun), StateAlone},
		{"a current node begins to refill", slices.Concat(events{readAll, peerBehind, refills}, outrun), StateCurrent},
		{"a node that is alone begins to refill", slices.Concat(events{readAll, cut, peerBehind, refills}, outrun), StateAlone},

		{"refused rows", events{readAll, refuse}, StateBehind},
		{"catching up after a refusal", events{readAll, refuse, readPart}, StateBehind},
		{"caught up after a refusal", events{readAll, refuse, readAll}, StateCurrent},
		{"a stalled commit", events{readAll, stall}, StateBehind},
		{"the stalled commit ends", events{readAll, stall, readAll}, StateBehind},
		{"caught up after a stall", events{readAll, stall, readAll, readAll}, StateCurrent},
		{"full, and the peer is down", events{readAll, refuse, cut}, StateAlone},
		{"full, like the peer", events{readAll, refuse, peerFull}, StateAlone},
	} {
		s := &stateTest{now: stateEpoch}
		s.core = newShelved("a", 1, func() time.Time { return s.now }).core
		s.state.Gossip(true)
		s.peer.load.Storage = wire.StorageWorks
		for _, event := range c.events {
			event(s)
		}
		if got := s.State(); got != c.want {
			t.Errorf("%s: the node is %s, want %s", c.name, got, c.want)
		}
		if isBehind := c.want == StateBehind; s.MayLease() == isBehind || (s.Behind() != nil) != isBehind {
			t.Errorf("%s: MayLease = %v and Behind = %v at a node that is %s", c.name, s.MayLease(), s.Behind(), c.want)
		}
	}
}

func TestIsRecovering(t *testing.T) {
	type events = []func(*stateTest)
	readAll := func(s *stateTest) { s.commit(9, 9, nil) }
	readPart := func(s *stateTest) { s.commit(1, 9, nil) }
	refuse := func(s *stateTest) { s.commit(9, 9, errors.New("the disk is full")) }
	cut := func(s *stateTest) { s.pass(cutOffSilenceLimit, false) }
	beginCommit := func(s *stateTest) { s.state.committing, s.feedReader.startedAt = true, s.now }
	stall := func(s *stateTest) { s.pass(stallTimeout, true) }
	paused := func(s *stateTest) {
		s.now = s.now.Add(time.Minute)
		s.simulatePause(time.Minute)
	}
	for _, c := range []struct {
		name   string
		events events
		want   bool
	}{
		{"a start", nil, true},
		{"a pause", events{readAll, paused, readPart}, false},
		{"a pause after a start", events{readPart, paused}, true},
		{"a pause while alone since the start", events{cut, paused}, false},
		{"the peer returns after that pause", events{cut, paused, readPart}, true},
		{"a pause while alone since a failure to store", events{readAll, refuse, cut, paused}, false},
		{"a failure to store after a pause", events{readAll, paused, refuse}, true},
		{"a pause during a commit", events{readAll, beginCommit, paused, readPart}, false},
		{"a stall after that pause", events{readAll, beginCommit, paused, stall}, true},
	} {
		s := &stateTest{now: stateEpoch}
		s.core = newShelved("a", 1, func() time.Time { return s.now }).core
		s.state.Gossip(true)
		s.peer.load.Storage = wire.StorageWorks
		for _, event := range c.events {
			event(s)
		}
		if s.State() != StateBehind || s.IsRecovering() != c.want {
			t.Errorf("%s: the node is %s, and IsRecovering = %v; want behind and %v", c.name, s.State(), s.IsRecovering(), c.want)
		}
	}
}

func TestStale_lastsFromAFailedCommitUntilTheFeedIsRead(t *testing.T) {
	s := &stateTest{now: stateEpoch}
	s.core = newShelved("a", 1, func() time.Time { return s.now }).core
	s.state.Gossip(true)
	s.peer.load.Storage = wire.StorageWorks
	check := func(when string, want bool) {
		t.Helper()
		err := s.Stale()
		if (err != nil) != want || want && jobs.CodeOf(err) != jobs.CodeUnavailable {
			t.Errorf("%s: Stale() = %v, want stale: %t", when, err, want)
		}
	}
	check("behind after the start", false)
	s.commit(9, 9, errors.New("the disk is full"))
	check("after a failed commit", true)
	s.commit(1, 9, nil)
	check("catching up", true)
	s.commit(9, 9, nil)
	check("caught up", false)
	s.peer.load.Storage = wire.StorageFails
	s.commit(9, 9, errors.New("the disk is full"))
	check("full, like the peer", false)
}
