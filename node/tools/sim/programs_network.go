package sim

import (
	"bytes"
	"errors"
	"io"
	"testing/iotest"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/sync/wire"
)

// envelope is a message in transit between the two simulated nodes: a request for changed rows (req) or for a blob
// (want), or the response (reply, offer).
type envelope struct {
	due        int64 // in simulated microseconds, like all times here; programWorld.t is now
	to         *programNode
	starts     int    // how often the requesting node had started when it sent the request
	number     int    // identifies the request
	sentAt     int64  // when the request was sent
	diskFaults int    // total disk faults of both nodes when the request was sent
	do         func() // the receiver's action, if the fields below are unset
	req        *wire.Request
	reply      *wire.Reply
	want       *replica.Want
	offer      *replica.Offer
	body       []byte // the offer's body, or nil
}

// send delivers a message, or drops, duplicates or delays it.
func (w *programWorld) send(m envelope) {
	if w.chance(0.04 * w.faultRate) {
		w.stats.Faults[faultDropped]++
		return
	}

	if w.chance(0.04 * w.faultRate) {
		w.stats.Faults[faultDuplicated]++
		again := m
		again.due = w.t + 1 + w.rng.Int64N(2_000_000)
		w.net = append(w.net, again)
	}

	if late := m.want != nil && w.slowBlobs; late || w.chance(0.2*w.faultRate) {
		w.stats.Faults[faultDelayed]++
		maxDelay := int64(400_000)
		if late {
			maxDelay = 2_000_000
		}
		m.due = w.t + 1 + w.rng.Int64N(maxDelay)
		w.net = append(w.net, m)
		return
	}

	w.deliver(&m)
}

func (w *programWorld) nextMessage() int { w.lastMessage++; return w.lastMessage }

// requestFeed sends a node's next request for the peer's feed of changed rows.
func (w *programWorld) requestFeed(n *programNode) {
	if !n.up || n.request > 0 && w.t-n.requestedAt < 1_000_000 {
		return
	}
	req := n.eng.Ask()
	for _, f := range req.Effects {
		if n.rows.Parked(f.ID) {
			w.violate("effect", w.job(f.ID), "%v reports a parked job as in effect", n)
		}
	}
	if req.Rows = 1 + w.rng.IntN(12); w.fewJobs {
		req.Rows = 1 + req.Rows/4
	}
	m := envelope{to: n.peer(), starts: n.starts, number: w.nextMessage(), sentAt: w.t, diskFaults: w.diskFaults(), req: &req}
	n.request, n.requestedAt = m.number, w.t
	w.send(m)
}

func (w *programWorld) fetchBlob(n *programNode) {
	if !n.up {
		return
	}
	if want, ok := w.pickMissing(n); ok {
		w.send(envelope{to: n.peer(), starts: n.starts, number: w.nextMessage(), sentAt: w.t, want: &want})
	}
}

func (w *programWorld) pickMissing(n *programNode) (replica.Want, bool) {
	wants, err := n.rows.Wants(ctx, 4)
	n.check("fetch", err)
	if len(wants) == 0 {
		return replica.Want{}, false
	}
	return wants[w.rng.IntN(len(wants))], true
}

// handleOffer processes the response to a blob request, which may arrive corrupt or truncated.
func (w *programWorld) handleOffer(n *programNode, m *envelope) {
	offer, garbled := *m.offer, m.body != nil && w.chance(0.1*w.faultRate)
	switch {
	case garbled:
		w.stats.Faults[faultGarbled]++
		end := []error{io.EOF, io.ErrUnexpectedEOF}[w.rng.IntN(2)]
		offer.Body = io.NopCloser(io.MultiReader(bytes.NewReader(w.corruptBytes(m.body)), iotest.ErrReader(end)))
	case m.body != nil:
		offer.Body = io.NopCloser(bytes.NewReader(m.body))
	}

	w.tracef("%v fetches for job %d at %d: %d bytes, row %v", n, w.index(m.want.ID), m.want.LSeq, len(m.body), offer.Row != nil)
	check := func() {}
	if p := n.rows.parked(m.want.ID); m.body == nil && p != nil && p.LSeq != m.want.LSeq {
		check = w.expectParkedUnchanged(n, m.want.ID, "a response for another version")
	}
	changed, err := n.rows.Got(ctx, *m.want, offer)
	check()

	if !garbled {
		n.check("fetch", err)
	} else if b := n.rows.file(blobOf(m.body)); b != nil && !bytes.Equal(b, m.body) {
		w.violate("bytes", w.job(m.want.ID), "%v stored corrupt bytes", n)
	}
	n.eng.AcknowledgeApplied(changed)
}

// gossip sends a copy of a row. Real nodes never gossip program jobs, and must not park such a copy
// (keep the row and fetch the blobs).
func (w *programWorld) gossip(n *programNode) {
	r, to := w.pickRow(n, false), n.peer()
	if !n.up || r == nil {
		return
	}
	boot := n.rows.Boot()
	w.send(envelope{to: to, do: func() {
		w.stats.Copies++
		check := w.expectParkedUnchanged(to, r.Job.ID, "a copy by gossip")
		to.check("gossip", to.eng.TakeCopies(ctx, boot, []jobs.Row{*r}))
		check()
	}})
}

// requestAsOldRelease sends the request of a node that is too old.
func (w *programWorld) requestAsOldRelease(n *programNode) {
	to := n.peer()
	if !n.up || !to.up || len(to.shadow) == 0 { // shadow has the rows in effect
		return
	}
	w.stats.Faults[faultOlderPeer]++
	req := n.eng.Ask()
	req.ProtoMin, req.ProtoMax = 1, wire.ProtoMin-1
	reply, err := to.eng.Answer(ctx, req)
	if !isRefusal(err) {
		w.violate("older", nil, "%v did not reject an older release: %d rows up to %d, error %v", to, len(reply.Rows), reply.End.At, err)
	}
}

func isRefusal(err error) bool {
	_, is := errors.AsType[*wire.Refusal](err)
	return is
}

// deliver passes a message to the receiver, unless the link is cut or the receiver is down.
func (w *programWorld) deliver(m *envelope) {
	n := m.to
	if !w.link[1-n.i] || !n.up {
		return
	}

	n.call(func() {
		switch {
		case m.do != nil:
			m.do()
		case m.reply != nil:
			w.handleReply(n, m)
		case m.offer != nil:
			if n.starts == m.starts {
				w.handleOffer(n, m)
			}
		case m.want != nil:
			offer, err := n.rows.Offer(ctx, *m.want)
			if err != nil {
				w.violate("fetch", w.job(m.want.ID), "%v: %v", n, err)
			}
			if r := n.row(m.want.ID); offer == (replica.Offer{}) && r != nil {
				w.violate("known", w.job(m.want.ID), "%v reports no such job, but has it as %v", n, r.Job.Rank)
			}

			answer := envelope{to: n.peer(), starts: m.starts, number: m.number, sentAt: m.sentAt, want: m.want, offer: &offer}
			if offer.Body != nil {
				b, err := io.ReadAll(offer.Body)
				must(errors.Join(err, offer.Body.Close()))
				answer.body, offer.Body = append([]byte{}, b...), nil
			}
			w.send(answer)
		default:
			for _, f := range m.req.Effects {
				w.tracef("%v receives the effect of job %d as %v", n, w.index(f.ID), f.Rank)
			}
			n.knownFaults = m.diskFaults
			reply, err := n.eng.Answer(ctx, *m.req)
			if err != nil {
				w.violate("follow", nil, "%v rejected its peer: %v", n, err)
			}
			n.ackWrites()
			w.send(envelope{to: n.peer(), starts: m.starts, number: m.number, sentAt: m.sentAt, req: m.req, reply: &reply})
		}
	})
}

func (w *programWorld) handleReply(n *programNode, m *envelope) {
	for i := 0; w.cfg.Trace != nil && i < len(m.reply.Rows); i++ {
		r := &m.reply.Rows[i]
		w.tracef("%v receives job %d %v at %d, %d blobs", n, w.index(r.Job.ID), r.Job.Rank, r.LSeq, len(r.Contents()))
	}

	if n.starts != m.starts {
		return
	}
	if n.request == m.number {
		n.request = 0
	} else if w.t-m.sentAt > maxReplyAge {
		return
	}

	check := func() {}
	if len(m.reply.Rows) > 0 && m.req.Cursor != n.rows.Reading().Cursor {
		check = w.expectParkedUnchanged(n, m.reply.Rows[0].Job.ID, "a late chunk")
	}
	if err := n.eng.Take(ctx, *m.req, *m.reply); err != nil {
		w.violate("follow", nil, "%v rejected a reply: %v", n, err)
	}
	check()
	w.stats.Rows += len(m.reply.Rows)
}
