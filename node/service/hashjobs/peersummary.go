package hashjobs

import (
	"context"
	"sync/atomic"
	"time"

	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
)

// Topics of queries for a summary and for a Place.
const summaryTopic, placeTopic = "hash-summary", "hash-place"

const (
	summaryInterval = time.Second
	summaryTTL      = 5 * time.Second
	statsTimeout    = time.Second // bounds a query that the peer answers at once
)

// summary is what a status shows of a node's lease table, which is not replicated.
type summary struct {
	At            time.Time
	Workers       map[string]api.WorkerStatus // by jobs.Worker.Key
	OldestWaiting time.Time
}

// peerSummary follows the peer's summary. It is safe for concurrent use.
type peerSummary struct {
	*deps
	last atomic.Pointer[summary] // nil if there is none
}

// follow fetches the peer's summary until ctx is done, so that a status never waits for the peer.
func (p *peerSummary) follow(ctx context.Context) {
	for ctxtime.Sleep(ctx, summaryInterval) == nil {
		peer := p.pair.Peer()
		if !peer.LoadFresh || peer.Load.Workers == 0 {
			p.last.Store(nil)
			continue
		}
		s, err := queryPeer[summary](ctx, p.pair, statsTimeout, summaryTopic, struct{}{})
		if err != nil {
			continue // the last summary will expire
		}
		now := p.now()
		for key, w := range s.Workers {
			w.Node = peer.Node
			w.SeenAt = now.Add(w.SeenAt.Sub(s.At)).UTC() // the clocks may differ
			s.Workers[key] = w
		}
		s.At = now
		p.last.Store(&s)
	}
}

// latest returns the recent summary of a connected peer with workers, or the zero value. It must not be modified.
func (p *peerSummary) latest() summary {
	s := p.last.Load()
	if s == nil || !p.pair.Connected() || p.now().Sub(s.At) > summaryTTL {
		return summary{}
	}
	return *s
}

// OldestWaitingAtPeer returns the peer's OldestWaiting, or the zero time if that is unknown.
func (p *peerSummary) OldestWaitingAtPeer() time.Time { return p.latest().OldestWaiting }

// peerLanes returns the lanes of the given number of cores at the peer, whose summary may be a second older.
func (p *peerSummary) peerLanes(cores int) int {
	knownCores, knownLanes := 0, 0
	for _, w := range p.latest().Workers {
		knownCores += w.Cores
		knownLanes += countLanes(w.Cores, w.Lanes)
	}

	if knownCores == 0 {
		return cores * hashchain.Lanes()
	}
	return cores * knownLanes / knownCores
}
