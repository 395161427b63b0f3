package sync

import (
	"context"
	"fmt"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// The events between gossip and the engine. All of it is best effort: a hint
// only wakes the follower, and copies of rows go through the same merge as the
// feed's, advance no cursor and confirm nothing.

const (
	maxOutbox    = 512       // rows that wait to be sent as copies
	copyRate     = 256 << 10 // bytes a second
	copyInterval = 5 * time.Millisecond
)

// Gossip starts membership, at an address at which the peer may join. Without gossip a node has no
// peer. Call Gossip before Run, which stops gossip at the end.
func (e *Engine) Gossip(bind string) error {
	g, err := gossip.New(gossip.Config{
		Node: e.cfg.Node, Cluster: e.cfg.Cluster, Boot: e.me.Boot, Store: e.me.Store, Schema: e.me.Schema,
		Bind: bind, API: e.cfg.API, Join: e.cfg.Join, Head: e.store.Head, Keys: e.cfg.GossipKeys, Log: e.log,
	}, e)
	if err != nil {
		return fmt.Errorf("gossip at %s: %w", bind, err)
	}
	if r := e.store.Reading(); r.Gossip != "" {
		g.SetPeerAddr(r.Gossip)
	}
	e.gossip = g
	return nil
}

// SetGossipKeys replaces the keys of encrypted gossip; the first key is for sending. Unencrypted
// gossip is unaffected.
func (e *Engine) SetGossipKeys(ring [][]byte) error {
	if e.gossip == nil {
		return nil
	}
	return e.gossip.SetKeys(ring)
}

// GossipAddr returns the address that the peer joins, "" if there is none.
func (e *Engine) GossipAddr() string {
	if e.gossip == nil {
		return ""
	}
	return e.gossip.Addr()
}

// Allowed reports whether a node of this name may be in our gossip, and why not.
func (e *Engine) Allowed(node string) (bool, string) {
	known := e.store.Reading().Peer
	switch {
	case node == e.cfg.Node, known == "", node == known:
		return true, ""
	}
	return false, fmt.Sprintf("the peer is %s", known)
}

// Alive records a member that joined or restarted.
func (e *Engine) Alive(m gossip.Member) {
	if m.Node == e.cfg.Node {
		return
	}
	now := e.now()
	e.mu.Lock()
	e.state.Gossip(true)
	switch {
	case e.twins.confirmed[m.Boot]:
	case e.isOtherBootActive(m.Boot, now), !e.twins.peerResponded && e.peer.api != "" && e.peer.api != m.API: // the known address is tried first
		e.twins.movedTo = &m
	default:
		e.setPeerAddr(&m)
	}
	e.mu.Unlock()
	e.followNow()
}

// setPeerAddr records the peer's new addresses; mu is held.
func (e *Engine) setPeerAddr(m *gossip.Member) {
	e.peer.api, e.peer.gossip, e.peer.name, e.peer.addrStored = m.API, m.Gossip, m.Node, false
	e.twins.movedTo = nil
}

// Dead records a member that left or failed.
func (e *Engine) Dead(node string) {
	if node == e.cfg.Node {
		return
	}
	e.updateState(func(time.Time) { e.state.Gossip(false) })
}

// Hinted wakes the follower if the peer has something new.
func (e *Engine) Hinted(_ string, boot8 [8]byte, head jobs.LSeq) {
	c := e.store.Reading().Cursor
	if [8]byte(c.Boot[:8]) != boot8 || head > c.At {
		e.followNow()
	}
}

// Copies queues a packet of rows; it is dropped if there is no room.
func (e *Engine) Copies(node string, data []byte) {
	select {
	case e.net.copies <- packet{node, data}:
	default:
		e.mu.Lock()
		e.count.copiesDropped++
		e.mu.Unlock()
	}
}

// Stranger records a node that gossip has rejected.
func (e *Engine) Stranger(node, addr, why string) {
	e.mu.Lock()
	e.count.strays++
	e.mu.Unlock()
	e.warn("stranger-"+node, "node rejected from gossip", "node", node, "at", addr, "reason", why)
}

// takeCopies commits rows that came by gossip.
func (e *Engine) takeCopies(ctx context.Context) {
	for {
		var p packet
		select {
		case <-ctx.Done():
			return
		case p = <-e.net.copies:
		}
		boot, rows, err := wire.DecodeCopies(p.data)
		if err != nil || p.node != e.store.Reading().Peer {
			e.mu.Lock()
			e.count.badFrames++
			e.mu.Unlock()
			continue
		}
		if err := e.TakeCopies(ctx, boot, rows); err != nil {
			e.log.Debug("copies not stored", "err", err)
		}
	}
}

// outbox is the rows to send as copies, each at its latest.
type outbox struct {
	mu    sync.Mutex // guards the rest
	rows  map[jobs.ID]jobs.Row
	order []jobs.ID
	wake  chan struct{} // capacity 1
}

func (o *outbox) init() {
	o.rows, o.wake = map[jobs.ID]jobs.Row{}, make(chan struct{}, 1)
}

// put adds rows, and returns how many were dropped for lack of room.
func (o *outbox) put(changed []jobs.Changed, peer jobs.ID) (dropped int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range changed {
		c := &changed[i]
		if c.Via != (jobs.ID{}) && c.Via == peer || len(c.Job.Rungs) > wire.MaxPacket || c.Job.Kind != "" {
			continue
		}
		if _, ok := o.rows[c.Job.ID]; !ok {
			if len(o.order) >= maxOutbox {
				dropped++
				continue
			}
			o.order = append(o.order, c.Job.ID)
		}
		o.rows[c.Job.ID] = c.Row
	}
	select {
	case o.wake <- struct{}{}:
	default:
	}
	return dropped
}

// take returns up to n rows, the oldest first.
func (o *outbox) take(n int) []jobs.Row {
	o.mu.Lock()
	defer o.mu.Unlock()
	n = min(n, len(o.order))
	rows := make([]jobs.Row, 0, n)
	for _, id := range o.order[:n] {
		rows = append(rows, o.rows[id])
		delete(o.rows, id)
	}
	o.order = append(o.order[:0], o.order[n:]...)
	return rows
}

// gossipNews sends news to the peer by gossip, while it does not read the feed.
func (e *Engine) gossipNews(changed []jobs.Changed) {
	if e.gossip == nil || jobs.Broken("gossip") {
		return
	}
	load := e.host.Load()
	e.gossip.Hint(e.store.Head(), load.Waiting, load.FreeLanes)
	dropped := e.net.out.put(changed, e.store.Reading().Cursor.Boot)
	if dropped > 0 {
		e.mu.Lock()
		e.count.copiesDropped += int64(dropped)
		e.mu.Unlock()
	}
}

// sendCopies sends the outbox, limited to copyRate, until ctx is done.
func (e *Engine) sendCopies(ctx context.Context) {
	t := time.NewTicker(copyInterval)
	defer t.Stop()
	budget := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.net.out.wake:
		}
		for {
			rows := e.net.out.take(wire.MaxPacket / 200)
			if len(rows) == 0 {
				break
			}
			for len(rows) > 0 {
				data, n := wire.AppendCopies(nil, e.me.Boot, rows, wire.MaxPacket)
				if n == 0 { // too large for a packet
					rows = rows[1:]
					continue
				}
				rows = rows[n:]
				for budget < len(data) {
					select {
					case <-ctx.Done():
						return
					case <-t.C:
						budget = min(budget+int(copyRate*copyInterval/time.Second), copyRate/10)
					}
				}
				budget -= len(data)
				if e.gossip.SendCopies(data) {
					e.mu.Lock()
					e.count.copiesOut += int64(n)
					e.mu.Unlock()
				}
			}
		}
	}
}

// notePeer stores the peer's addresses, once gossip and feed agree on the name, so that a restart
// finds the peer without gossip.
func (e *Engine) notePeer(ctx context.Context) error {
	peer := e.store.Reading().Peer
	e.mu.Lock()
	p := &e.peer
	due := !p.addrStored && p.api != "" && p.name == peer
	api, gossip := p.api, p.gossip
	e.mu.Unlock()
	if !due {
		return nil
	}
	if err := e.store.SetPeer(ctx, peer, api, gossip); err != nil {
		return fmt.Errorf("record the peer's address: %w", err)
	}
	e.mu.Lock()
	p.addrStored = p.api == api
	e.mu.Unlock()
	return nil
}
