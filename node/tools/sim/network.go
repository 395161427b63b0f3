package sim

import (
	"errors"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// message is a request or a reply in transit.
type message struct {
	due          int64
	to           *node
	number       int // identifies the request
	starts       int // how often the requesting node had started when it sent the request
	sentAt       int64
	diskFaults   int // how often the sender's disk has been wiped or restored
	req          *wire.Request
	reply        *wire.Reply
	floorRequest *wire.FloorRequest
	floorReply   *wire.FloorReply
	err          error
}

// packet holds rows in transit by gossip. It may arrive at any time, and more than once.
type packet struct {
	to   *node
	boot jobs.ID
	rows []jobs.Row
}

// delay returns a message's transit time, which is usually 0.
func (w *world) delay(to *node) int64 {
	d := int64(0)
	if w.chance(0.15 * w.faultRate) {
		d = 1 + w.rng.Int64N(300_000)
		w.stats.Faults[faultDelayed]++
	}
	if to.slowUntil > w.t {
		d = max(d, w.rng.Int64N(to.slowUntil-w.t))
	}
	return d
}

// send delivers a message at once, or drops, duplicates or delays it.
func (w *world) send(m message, from *node) {
	if w.chance(0.03 * w.faultRate) {
		w.stats.Faults[faultDropped]++
		return
	}

	if w.chance(0.03 * w.faultRate) {
		w.stats.Faults[faultDuplicated]++
		again := m
		again.due = w.t + 1 + w.rng.Int64N(maxReplyAge)
		if m.req != nil && m.reply == nil && w.chance(0.5) { // a request may come very late
			again.due = w.t + 1 + w.rng.Int64N(5_000_000)
		}
		w.net = append(w.net, again)
	}

	if d := w.delay(m.to); d > 0 {
		m.due = w.t + d
		w.net = append(w.net, m)
		return
	}

	_ = from
	w.deliverMessage(&m)
}

// requestFeed makes a node send its next request for the peer's feed.
func (w *world) requestFeed(n *node) {
	if !n.up {
		return
	}
	if n.request > 0 {
		if w.t-n.requestedAt < time.Second.Microseconds() {
			return
		}
		n.request = 0 // the request has timed out
	}

	w.traceNodeEvent("pull", n.i)
	w.stats.Pulls++
	rows := 1 + w.rng.IntN(12)
	if w.chance(0.1) {
		rows = 1000
	}
	if w.chance(0.02 * w.faultRate) {
		n.crashIn = 1 + w.rng.IntN(4)
	}

	w.sendRequest(n, rows)
}

func (w *world) sendRequest(n *node, rows int) {
	req := n.eng.Ask()
	req.Rows = rows
	w.lastRequest++
	n.request, n.requestedAt = w.lastRequest, w.t
	w.send(message{to: n.peer(), number: w.lastRequest, starts: n.starts, sentAt: w.t, diskFaults: n.diskFaults, req: &req}, n)
}

// exchange performs one request and reply without faults. It reports whether there may be more to read.
func (w *world) exchange(n *node, rows int) bool {
	was := n.rows.Reading().Cursor
	n.request, n.peer().servedFaults = 0, n.diskFaults
	req := n.eng.Ask()
	req.Rows = rows
	reply, err := n.peer().eng.Answer(ctx, req)
	if err != nil {
		w.violate("I3", nil, "%v was rejected: %v", n, err)
	}
	n.peer().ackWrites(nil)
	if err := n.eng.Take(ctx, req, reply); err != nil {
		w.violate("I3", nil, "%v rejected a reply: %v", n, err)
	}
	now := n.rows.Reading().Cursor
	n.recordFloor()
	return reply.End.More || now != was
}

// deliverMessage delivers a message to its receiver.
func (w *world) deliverMessage(m *message) {
	n := m.to
	switch {
	case m.reply != nil || m.floorReply != nil || m.err != nil:
		w.handleReply(m)
	case !w.link[1-n.i]: // a cut link drops the message silently
	case !n.up:
		if from := n.peer(); from.up && from.starts == m.starts && w.link[n.i] && from.request == m.number {
			from.request = 0
			from.eng.Refused()
			from.ackWrites(nil)
		}
	case m.floorRequest != nil:
		w.handleFloorRequest(m)
	default:
		w.serve(m)
	}
}

// serve answers a request.
func (w *world) serve(m *message) {
	n := m.to
	n.call(func() {
		n.servedFaults = m.diskFaults
		reply, err := n.eng.Answer(ctx, *m.req)
		if err != nil {
			if r, ok := errors.AsType[*wire.Refusal](err); ok {
				w.violate("I10", nil, "%v rejected its peer: %v", n, r)
			}
			w.violate("I10", nil, "%v failed a request: %v", n, err)
		}

		if n.rows.Chain().Covers(m.req.Cursor) {
			n.ackWrites(&m.req.Cursor)
		} else {
			n.ackWrites(nil)
			if reply.Hello.Reset {
				w.stats.Resets++
			}
		}

		w.send(message{to: n.peer(), number: m.number, starts: m.starts, sentAt: m.sentAt, req: m.req, reply: &reply}, n)
	})
}

// handleReply handles the arrival of a reply.
func (w *world) handleReply(m *message) {
	n := m.to
	if !w.link[1-n.i] || !n.up || n.starts != m.starts {
		return
	}
	if m.reply == nil {
		w.handleFloorReply(m)
		return
	}

	if n.request == m.number {
		n.request = 0
	} else if w.t-m.sentAt > maxReplyAge {
		return
	}

	n.call(func() {
		w.stats.Rows += len(m.reply.Rows)
		was := n.rows.Reading().Cursor
		if err := n.eng.Take(ctx, *m.req, *m.reply); err != nil {
			w.violate("I3", nil, "%v rejected a reply: %v", n, err)
		}

		if now := n.rows.Reading().Cursor; was != m.req.Cursor && now != was {
			w.violate("I9", nil, "%v: a late reply moves the cursor from %+v to %+v", n, was, now)
		}
		for i := range m.reply.Rows {
			if r := &m.reply.Rows[i]; !r.Job.Ended() && !n.shadow[w.job(r.Job.ID).i].exists {
				w.violate("I6", w.job(r.Job.ID), "%v rejected a job that has not ended: %+v", n, r.Job)
			}
		}

		n.recordFloor()
		n.ackWrites(nil)
	})
}

// toggleLinks cuts the link in one or both directions, or restores it.
func (w *world) toggleLinks(n *node) {
	switch {
	case w.link != [2]bool{true, true}:
		w.link = [2]bool{true, true}
		w.traceEvent("heal")
	case w.rng.IntN(3) > 0:
	case w.rng.IntN(3) == 0:
		w.link[n.i] = false
		w.stats.Faults[faultOneWay]++
		w.traceNodeEvent("cut one way", n.i)
	default:
		w.link = [2]bool{}
		w.stats.Faults[faultCut]++
		w.traceEvent("cut")
	}
}

// handleFloorRequest handles a floor proposal at the peer.
func (w *world) handleFloorRequest(m *message) {
	n := m.to
	n.call(func() {
		reply, err := n.eng.AcceptFloor(ctx, *m.floorRequest)
		back := message{to: n.peer(), starts: m.starts, sentAt: m.sentAt, floorReply: &reply}
		if err != nil {
			if _, ok := errors.AsType[*wire.Refusal](err); !ok {
				w.violate("I6", nil, "%v: %v", n, err)
			}
			back.floorReply, back.err = nil, err
		} else if _, risen := w.floors[reply.Floor]; !risen {
			// Record the number of disk faults now: the disk that holds this promise may be lost before the floor rises.
			w.floors[reply.Floor] = w.totalDiskFaults()
		}
		w.send(back, n)
	})
}

// handleFloorReply handles the arrival of a promise or a refusal at the proposer of a floor.
func (w *world) handleFloorReply(m *message) {
	n := m.to
	if !n.round.isActive || n.round.reply != nil || m.sentAt+5_000_000 < w.t {
		return
	}
	if m.err != nil {
		n.round = floorRound{}
		return
	}
	n.round.reply = m.floorReply
	w.finishFloor(n)
}

// queueGossip may queue committed rows as a gossip packet.
func (w *world) queueGossip(n *node, changed []jobs.Changed) {
	if !w.gossip || !w.chance(0.15) {
		return
	}
	p := packet{to: n.peer(), boot: n.rows.Boot(), rows: make([]jobs.Row, 0, 5)}
	for i := range changed[:min(len(changed), 5)] {
		p.rows = append(p.rows, changed[i].Row)
	}
	if len(w.packets) < maxPackets {
		w.packets = append(w.packets, p)
	} else {
		w.packets[w.rng.IntN(maxPackets)] = p
	}
}

// deliverGossip delivers a random gossip packet, which stays queued and so may arrive again.
func (w *world) deliverGossip(*node) {
	if len(w.packets) == 0 {
		return
	}

	k := w.rng.IntN(len(w.packets))
	if w.chance(0.5) {
		k = max(len(w.packets)-1-w.rng.IntN(4), 0)
	}
	p := w.packets[k]
	n := p.to
	if !n.up {
		return
	}

	w.traceNodeEvent("copies", n.i)
	w.stats.Copies++

	n.call(func() {
		was := n.rows.Reading().Cursor
		n.ackWrites(nil)
		both := w.stats.Both
		if err := n.eng.TakeCopies(ctx, p.boot, p.rows); err != nil {
			w.violate("I10", nil, "%v: %v", n, err)
		}

		n.ackWrites(nil)
		if now := n.rows.Reading().Cursor; now != was {
			w.violate("I10", nil, "%v: gossip moves the cursor from %+v to %+v", n, was, now)
		}
		if w.stats.Both != both {
			w.violate("I10", w.job(p.rows[0].Job.ID), "%v acknowledged both because of gossip", n)
		}
	})
}

// readResults makes a random client read its next page of results, at either node.
func (w *world) readResults(n *node) {
	c := w.clients[w.rng.IntN(len(w.clients))]
	if c.at != nil && w.chance(0.7) {
		n = c.at
	}
	if !n.up {
		n = n.peer()
	}
	if n.up {
		c.read(n, 1+w.rng.IntN(10))
	}
}
