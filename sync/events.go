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

// This file passes events between gossip and the core, all best effort. A hint only wakes the follower. Copies of rows go
// through the same merge as rows from the feed, but advance no cursor and confirm nothing.

const (
	maxOutbox    = 512       // rows that wait to be sent as copies
	copyRate     = 256 << 10 // bytes a second
	copyInterval = 5 * time.Millisecond
)

// gossiper passes gossip events to the core, and gossips this node's new rows.
type gossiper struct {
	cfg       Config
	me        wire.Identity
	core      *core
	peer      *peerView
	store     Store
	host      Host
	mon       *monitor
	followNow func()

	agent  *gossip.Agent // nil until Gossip is called
	copies chan packet   // received, and not yet stored
	outbox *outbox
}

// packet is one datagram of gossip.
type packet struct {
	node string
	data []byte
}

// Gossip starts gossip, listening at bind so that the peer can join. Without gossip a node has no peer. Call Gossip before
// Run, which stops gossip when it returns.
func (g *gossiper) Gossip(bind string) error {
	agent, err := gossip.New(gossip.Config{
		Node: g.me.Node, Cluster: g.me.Cluster, Boot: g.me.Boot, Store: g.me.Store, Schema: g.me.Schema,
		Bind: bind, API: g.cfg.API, Join: g.cfg.Join, Head: g.store.Head, Keys: g.cfg.GossipKeys, Log: g.mon.log,
		Transport: g.cfg.GossipTransport,
	}, g)
	if err != nil {
		return fmt.Errorf("gossip at %s: %w", bind, err)
	}
	if r := g.store.Reading(); r.Gossip != "" {
		agent.SetPeerAddr(r.Gossip)
	}
	g.agent = agent
	g.core.gossip = agent
	return nil
}

// SetGossipKeys replaces the keys of encrypted gossip; the first key is for sending. Unencrypted
// gossip is unaffected.
func (g *gossiper) SetGossipKeys(ring [][]byte) error {
	if g.agent == nil {
		return nil
	}
	return g.agent.SetKeys(ring)
}

// GossipAddr returns the address that the peer joins, "" if there is none.
func (g *gossiper) GossipAddr() string {
	if g.agent == nil {
		return ""
	}
	return g.agent.Addr()
}

// Allowed reports whether a node of this name may join the gossip, and if not, why.
func (g *gossiper) Allowed(node string) (bool, string) {
	known := g.store.Reading().Peer
	switch {
	case node == g.me.Node, known == "", node == known:
		return true, ""
	}
	return false, fmt.Sprintf("the peer is %s", known)
}

// Alive records a member that joined or restarted.
func (g *gossiper) Alive(m gossip.Member) {
	if m.Node == g.me.Node {
		return
	}
	g.peer.recordMember(m)
	g.followNow()
}

// Dead records a member that left or failed.
func (g *gossiper) Dead(node string) {
	if node == g.me.Node {
		return
	}
	g.core.recordDead()
}

// Hinted handles a hint, a gossip message that announces new rows. It wakes the follower if the peer has something new.
func (g *gossiper) Hinted(_ string, boot8 [8]byte, head jobs.LSeq) {
	c := g.store.Reading().Cursor
	if [8]byte(c.Boot[:8]) != boot8 || head > c.At {
		g.followNow()
	}
}

// Copies queues a packet of rows, or drops it if the queue is full.
func (g *gossiper) Copies(node string, data []byte) {
	select {
	case g.copies <- packet{node, data}:
	default:
		g.mon.count.copiesDropped.Add(1)
	}
}

// Stranger counts and logs a node that gossip has rejected as the peer.
func (g *gossiper) Stranger(node, addr, why string) {
	g.mon.count.rejectedNodes.Add(1)
	g.mon.warn("stranger-"+node, "node rejected from gossip", "node", node, "at", addr, "reason", why)
}

// receiveCopies commits rows that came by gossip.
func (g *gossiper) receiveCopies(ctx context.Context) {
	for {
		var p packet
		select {
		case <-ctx.Done():
			return
		case p = <-g.copies:
		}

		boot, rows, err := wire.DecodeCopies(p.data)
		if err != nil || p.node != g.store.Reading().Peer {
			g.mon.count.badFrames.Add(1)
			continue
		}

		if err := g.core.TakeCopies(ctx, boot, rows); err != nil {
			g.mon.log.Debug("copies not stored", "err", err)
		}
	}
}

// outbox holds the latest version of each row that waits to be sent as a copy.
type outbox struct {
	mu    sync.Mutex // guards the rest
	rows  map[jobs.ID]jobs.Row
	order []jobs.ID
	wake  chan struct{} // capacity 1
}

func newOutbox() *outbox {
	return &outbox{rows: map[jobs.ID]jobs.Row{}, wake: make(chan struct{}, 1)}
}

// put adds rows, and returns how many were dropped because the outbox was full.
func (o *outbox) put(changed []jobs.Changed, peer jobs.ID) (dropped int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range changed {
		c := &changed[i]
		isEcho := c.Via != (jobs.ID{}) && c.Via == peer
		if isEcho || len(c.Job.Rungs) > wire.MaxPacket || c.Job.Kind != "" {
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

	signal(o.wake)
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

// gossipChanges sends a hint and copies of changed rows by gossip. It is used while the peer is out of sync.
func (g *gossiper) gossipChanges(changed []jobs.Changed) {
	if g.agent == nil {
		return
	}
	load := g.host.Load()
	g.agent.Hint(g.store.Head(), load.Waiting, load.FreeLanes)
	dropped := g.outbox.put(changed, g.store.Reading().Cursor.Boot)
	if dropped > 0 {
		g.mon.count.copiesDropped.Add(int64(dropped))
	}
}

// sendCopies sends the outbox, limited to copyRate, until ctx is done.
func (g *gossiper) sendCopies(ctx context.Context) {
	t := time.NewTicker(copyInterval)
	defer t.Stop()

	budget := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.outbox.wake:
		}

		for {
			rows := g.outbox.take(wire.MaxPacket / 200)
			if len(rows) == 0 {
				break
			}

			for len(rows) > 0 {
				data, n := wire.AppendCopies(nil, g.me.Boot, rows, wire.MaxPacket)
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

				if g.agent.SendCopies(data) {
					g.mon.count.copiesOut.Add(int64(n))
				}
			}
		}
	}
}
