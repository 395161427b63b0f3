package sim

import (
	"bytes"
	"errors"
	"io"
	"testing/iotest"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// letter is a message on its way.
type letter struct {
	due    int64
	to     *keeper
	starts int // of the asker, when it asked
	number int
	asked  int64
	hurt   int    // damages to any disk then
	do     func() // of any other message: what its receiver does
	req    *wire.Request
	reply  *wire.Reply
	want   *jobs.Want
	offer  *jobs.Offer
	body   []byte // of the offer, nil if it has none
}

// send puts a message on its way.
func (w *kinds) send(m letter) {
	if w.chance(0.04 * w.calm) {
		w.stats.Faults[faultDropped]++
		return
	}
	if w.chance(0.04 * w.calm) {
		w.stats.Faults[faultDuplicated]++
		again := m
		again.due = w.t + 1 + w.rng.Int64N(2_000_000)
		w.net = append(w.net, again)
	}
	if late := m.want != nil && w.slow; late || w.chance(0.2*w.calm) {
		w.stats.Faults[faultDelayed]++
		most := int64(400_000)
		if late {
			most = 2_000_000
		}
		m.due = w.t + 1 + w.rng.Int64N(most)
		w.net = append(w.net, m)
		return
	}
	w.arrive(&m)
}

func (w *kinds) number() int { w.sent++; return w.sent }

// follow is a round of a node's follower.
func (w *kinds) follow(n *keeper) {
	if !n.up || n.asked > 0 && w.t-n.askedAt < 1_000_000 {
		return
	}
	req := n.eng.Ask()
	for _, f := range req.Effects {
		if n.rows.Parked(f.ID) {
			w.violate("effect", w.job(f.ID), "%v tells its peer that it is in effect, and it is parked", n)
		}
	}
	if req.Rows = 1 + w.rng.IntN(12); w.few {
		req.Rows = 1 + req.Rows/4
	}
	m := letter{to: n.peer(), starts: n.starts, number: w.number(), asked: w.t, hurt: w.damages(), req: &req}
	n.asked, n.askedAt = m.number, w.t
	w.send(m)
}

// fetch asks the peer for a content.
func (w *kinds) fetch(n *keeper) {
	if !n.up {
		return
	}
	if want, ok := w.want(n); ok {
		w.send(letter{to: n.peer(), starts: n.starts, number: w.number(), asked: w.t, want: &want})
	}
}

// want returns one of the contents that a node lacks.
func (w *kinds) want(n *keeper) (jobs.Want, bool) {
	wants, err := n.rows.Wants(ctx, 4)
	n.check("fetch", err)
	if len(wants) == 0 {
		return jobs.Want{}, false
	}
	return wants[w.rng.IntN(len(wants))], true
}

// fetched takes the answer to a want. Its bytes may be wrong, or break off.
func (w *kinds) fetched(n *keeper, m *letter) {
	offer, garbled := *m.offer, m.body != nil && w.chance(0.1*w.calm)
	switch {
	case garbled:
		w.stats.Faults[faultGarbled]++
		end := []error{io.EOF, io.ErrUnexpectedEOF}[w.rng.IntN(2)]
		offer.Body = io.NopCloser(io.MultiReader(bytes.NewReader(w.garble(m.body)), iotest.ErrReader(end)))
	case m.body != nil:
		offer.Body = io.NopCloser(bytes.NewReader(m.body))
	}
	w.tracef("%v fetches for job %d at %d: %d bytes, row %v", n, w.index(m.want.ID), m.want.LSeq, len(m.body), offer.Row != nil)
	check := func() {}
	if p := n.rows.parked(m.want.ID); m.body == nil && p != nil && p.LSeq != m.want.LSeq {
		check = w.staysParked(n, m.want.ID, "an answer for another version")
	}
	changed, err := n.rows.Got(ctx, *m.want, offer)
	check()
	if !garbled {
		n.check("fetch", err)
	} else if b := n.rows.file(contentOf(m.body)); b != nil && !bytes.Equal(b, m.body) {
		w.violate("bytes", w.job(m.want.ID), "%v keeps wrong bytes", n)
	}
	n.eng.TellEffects(changed)
}

// gossip sends the copy of a row. No node does that for a job of a kind, and none may park it.
func (w *kinds) gossip(n *keeper) {
	r, to := w.pick(n, false), n.peer()
	if !n.up || r == nil {
		return
	}
	boot := n.rows.Boot()
	w.send(letter{to: to, do: func() {
		w.stats.Copies++
		check := w.staysParked(to, r.Job.ID, "a copy by gossip")
		to.check("gossip", to.eng.TakeCopies(ctx, boot, []jobs.Row{*r}))
		check()
	}})
}

// older is a request of a node that was put back to a release without jobs of kinds.
func (w *kinds) older(n *keeper) {
	to := n.peer()
	if !n.up || !to.up || len(to.shadow) == 0 {
		return
	}
	w.stats.Faults[faultOlder]++
	req := n.eng.Ask()
	req.ProtoMax = 1
	reply, err := to.eng.Answer(ctx, req)
	if !refused(err) {
		w.violate("older", nil, "%v does not refuse an older release: %d rows up to %d, error %v", to, len(reply.Rows), reply.End.At, err)
	}
}

func refused(err error) bool {
	_, is := errors.AsType[*wire.Refusal](err)
	return is
}

// arrive is the end of a message's way.
func (w *kinds) arrive(m *letter) {
	n := m.to
	if !w.link[1-n.i] || !n.up {
		return
	}
	n.call(func() {
		switch {
		case m.do != nil:
			m.do()
		case m.reply != nil:
			w.replied(n, m)
		case m.offer != nil:
			if n.starts == m.starts {
				w.fetched(n, m)
			}
		case m.want != nil:
			offer, err := n.rows.Offer(ctx, *m.want)
			if err != nil {
				w.violate("fetch", w.job(m.want.ID), "%v: %v", n, err)
			}
			if r := n.row(m.want.ID); offer == (jobs.Offer{}) && r != nil {
				w.violate("known", w.job(m.want.ID), "%v says that it has no such job, and it is %v there", n, r.Job.Rank)
			}
			answer := letter{to: n.peer(), starts: m.starts, number: m.number, asked: m.asked, want: m.want, offer: &offer}
			if offer.Body != nil {
				b, err := io.ReadAll(offer.Body)
				if err = errors.Join(err, offer.Body.Close()); err != nil {
					panic(machineError{err})
				}
				answer.body, offer.Body = append([]byte{}, b...), nil
			}
			w.send(answer)
		default:
			for _, f := range m.req.Effects {
				w.tracef("%v is told that job %d is in effect as %v", n, w.index(f.ID), f.Rank)
			}
			n.heard = m.hurt
			reply, err := n.eng.Answer(ctx, *m.req)
			if err != nil {
				w.violate("follow", nil, "%v refuses its peer: %v", n, err)
			}
			n.answers()
			w.send(letter{to: n.peer(), starts: m.starts, number: m.number, asked: m.asked, req: m.req, reply: &reply})
		}
	})
}

func (w *kinds) replied(n *keeper, m *letter) {
	for i := 0; w.cfg.Trace != nil && i < len(m.reply.Rows); i++ {
		r := &m.reply.Rows[i]
		w.tracef("%v gets job %d %v at %d, %d contents", n, w.index(r.Job.ID), r.Job.Rank, r.LSeq, len(r.Contents()))
	}
	if n.starts != m.starts {
		return
	}
	if n.asked == m.number {
		n.asked = 0
	} else if w.t-m.asked > tooLate {
		return
	}
	check := func() {}
	if len(m.reply.Rows) > 0 && m.req.Cursor != n.rows.Reading().Cursor {
		check = w.staysParked(n, m.reply.Rows[0].Job.ID, "a late chunk")
	}
	if err := n.eng.Take(ctx, *m.req, *m.reply); err != nil {
		w.violate("follow", nil, "%v does not take a reply: %v", n, err)
	}
	check()
	w.stats.Rows += len(m.reply.Rows)
}
