package sync

import (
	"errors"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

func TestIsStale(t *testing.T) {
	now, errFull := time.Now(), errors.New("the disk is full")
	refuse := func(e *core) { e.intake.record(&jobs.Chunk{}, errFull) }
	store := func(e *core) { e.intake.record(&jobs.Chunk{}, nil) }
	storePart := func(e *core) { e.intake.record(&jobs.Chunk{More: true}, nil) }
	stall := func(e *core) { e.state.committing, e.intake.startedAt = true, now.Add(-stallTimeout) }
	peerSilent := func(e *core) { e.state.heard = now.Add(-silentGone) }
	peerFull := func(e *core) { e.peer.load.Storage = wire.StorageFails }
	peerOlder := func(e *core) { e.peer.load.Storage = wire.StorageUnknown }
	noBlobRoom := func(e *core) { e.peer.recordRoom(0) }
	type events []func(*core)
	for _, c := range []struct {
		name   string
		events events
		want   bool
	}{
		{"a long feed", events{storePart}, false},
		{"refused rows", events{refuse}, true},
		{"catching up after a refusal", events{refuse, storePart}, true},
		{"caught up", events{refuse, storePart, store}, false},
		{"a stalled commit", events{stall, peerSilent}, true},
		{"the peer is down", events{refuse, peerSilent}, false},
		{"the peer is full too", events{refuse, peerFull}, false},
		{"the peer is only at its limit for blobs", events{refuse, noBlobRoom}, true},
		{"an older peer with room", events{refuse, peerOlder}, true},
		{"an older peer without room", events{refuse, peerOlder, noBlobRoom}, false},
	} {
		e := &core{state: newState(now)}
		e.peer = &peerView{mu: &e.mu}
		e.peer.load.Storage = wire.StorageWorks
		for _, event := range c.events {
			event(e)
		}
		if got := e.isStale(now); got != c.want {
			t.Errorf("%s: isStale = %v, want %v", c.name, got, c.want)
		}
	}
}
