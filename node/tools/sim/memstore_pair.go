package sim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/mutant"
)

// Feed returns the rows after a cursor: new rows first, then the older rows that the reader is still backfilling.
func (s *memStore) Feed(_ context.Context, q jobs.FeedQuery) (jobs.Chunk, error) {
	d := s.d
	if err := s.checkOpen(); err != nil {
		return jobs.Chunk{}, err
	}
	c := jobs.Chunk{Peer: s.name, From: q.Cursor, Boot: s.boot, Floor: fromMicros(d.floor)}
	at, reset := d.chain.Resume(q.Cursor, d.lseq)
	c.Reset = reset
	limit := max(min(q.Rows, q.Bytes/250), 1)
	to, back := s.appendRange(&c, at.At, d.lseq, q.Me, limit), at.BackAt
	if at.Refilling() && len(c.Rows) < limit {
		back = s.appendRange(&c, at.BackAt, at.BackTo, q.Me, limit-len(c.Rows))
	}
	c.More = to < d.lseq || back < at.BackTo
	c.Next = at.Advance(s.boot, d.lseq, to, back)
	c.RCov, c.HasRCov = d.rseq, !c.More || mutant.Broken(mutant.RuleResultsCovered)
	return c, nil
}

// appendRange appends up to limit rows in (from, to] to c, and returns the position reached.
func (s *memStore) appendRange(c *jobs.Chunk, from, to jobs.LSeq, me jobs.ID, limit int) jobs.LSeq {
	if from >= to {
		return to
	}
	o := &s.d.feed
	n := 0
	for i := o.find(int64(from) + 1); i < len(o.keys) && o.keys[i] <= int64(to); i++ {
		r := o.rows[i]
		if r == nil || r.via == me && me != (jobs.ID{}) {
			continue
		}
		c.Rows = append(c.Rows, r.toRow())
		if n++; n == limit {
			return r.lseq
		}
	}
	return to
}

// SetPeer records the peer's name, and those of its addresses that are not empty.
func (s *memStore) SetPeer(_ context.Context, node, api, gossip string) error {
	return s.commit(func() {
		r := s.reading
		if r.Peer != node {
			r = jobs.Reading{Peer: node, Amnesia: true}
		}
		r.API, r.Gossip = cmp.Or(api, r.API), cmp.Or(gossip, r.Gossip)
		if r != s.reading {
			s.save(r)
		}
	})
}

func (s *memStore) save(r jobs.Reading) { s.reading, s.d.reading, s.savedAt = r, r, s.now() }

// Receive commits a chunk of the peer's feed.
func (s *memStore) Receive(_ context.Context, c jobs.Chunk) ([]jobs.Changed, error) {
	if c.Peer != s.reading.Peer {
		return nil, fmt.Errorf("a chunk of node %q, the peer is %q", c.Peer, s.reading.Peer)
	}
	var changed []jobs.Changed
	err := s.commit(func() {
		s.setFloor(micros(c.Floor))
		from := len(s.changed)
		floor := fromMicros(s.d.floor)
		_, current := s.reading.Take(c)
		for _, in := range c.Rows {
			if !current && in.Job.Kind != "" && !mutant.Broken(mutant.RuleLateParksNothing) {
				continue // a late chunk may be older than a parked version; the feed resends the row if needed
			}
			s.receive(in, c.Boot, floor)
		}
		if current && !c.More {
			s.failObsoleteRows()
		}
		changed = slices.Clone(s.changed[from:])
		s.advance(c)
	})
	return changed, err
}

func rowOrNil(old *memRow) *jobs.Row {
	if old == nil {
		return nil
	}
	r := old.toRow()
	return &r
}

func (s *memStore) applyArrival(old *memRow, in jobs.Row, a jobs.Arrival, boot jobs.ID, copied bool) {
	if old != nil && jobs.Conflict(old.job, in.Job) {
		s.recordConflict(old.job, in.Job, a.Row.Job)
	}
	if old != nil && jobs.Disagree(old.job, in.Job) {
		s.disagreements++
	}
	if a.Ignored || !a.Changed {
		return
	}
	var via jobs.ID
	if a.Echo {
		via = boot
	}
	s.putRow(old, a.Row, via, copied)
}

// recordConflict records the row that lost the merge of a key conflict.
func (s *memStore) recordConflict(a, b, kept jobs.Job) {
	loser := a
	if a.V1 == kept.V1 && a.Iterations == kept.Iterations {
		loser = b
	}
	for _, j := range s.d.conflictLosers {
		if j.ID == loser.ID && j.V1 == loser.V1 && j.Iterations == loser.Iterations {
			return
		}
	}
	s.d.conflictLosers = append(s.d.conflictLosers, loser)
	s.conflicts++
}

// advance moves the cursor in the peer's feed. As in the real store, a move without rows is saved at most once a second.
func (s *memStore) advance(c jobs.Chunk) {
	r, moved := s.reading.Take(c)
	if !moved {
		return
	}
	if len(c.Rows) == 0 && r.Amnesia == s.reading.Amnesia && s.now().Sub(s.savedAt).Abs() < time.Second {
		s.reading = r
		return
	}
	s.save(r)
	if c.HasRCov && (!s.hasParkedResults() || mutant.Broken(mutant.RuleResultsWait)) {
		s.addMapping(c.Boot, c.RCov)
	}
}

func (s *memStore) addMapping(boot jobs.ID, rcov jobs.RSeq) {
	d := s.d
	p := resultMapping{local: d.rseq, boot: boot, peer: rcov}
	if n := len(d.mappings); n > 0 {
		last := &d.mappings[n-1]
		if last.boot == boot && last.peer >= rcov {
			return
		}
		if last.local == p.local {
			*last = p
			return
		}
	}
	if len(d.mappings) >= 4096 {
		d.mappings = slices.Clone(d.mappings[256:])
	}
	d.mappings = append(d.mappings, p)
}

// ReceiveCopies merges rows that arrived by gossip.
func (s *memStore) ReceiveCopies(_ context.Context, boot jobs.ID, rows []jobs.Row) (changed []jobs.Changed, ignored int, err error) {
	err = s.commit(func() {
		if boot != s.reading.Cursor.Boot {
			ignored = len(rows)
			return
		}
		floor, promise := s.Floor()
		for _, in := range rows {
			if in.Job.Kind != "" { // gossip carries no blobs
				if mutant.Broken(mutant.RuleCopyParksNothing) {
					s.receive(in, boot, floor)
				}
				ignored++
				continue
			}
			old := s.d.rows[in.Job.ID]
			a := jobs.ReceiveCopy(rowOrNil(old), in, floor, promise)
			if a.Ignored {
				ignored++
				continue
			}
			s.applyArrival(old, in, a, boot, true)
		}
		changed = slices.Clone(s.changed)
	})
	return changed, ignored, err
}

// Floor returns the floor and the promise.
func (s *memStore) Floor() (floor, promise time.Time) {
	return fromMicros(s.d.floor), fromMicros(s.d.promise)
}

// Promise durably guarantees that this node will create no row older than the time that it returns.
func (s *memStore) Promise(_ context.Context, upTo time.Time) (time.Time, jobs.LSeq, error) {
	t := micros(upTo)
	err := s.commit(func() {
		for _, r := range s.d.feed.rows {
			if r != nil && !r.job.Ended() {
				t = min(t, micros(r.job.Key()))
			}
		}
		if t > s.d.floor && t > s.d.promise {
			s.d.promise, s.lastTimestamp = t, max(s.lastTimestamp, t)
		}
	})
	return fromMicros(t), s.d.lseq, err
}

// Raise commits the floor if it is above the present one.
func (s *memStore) Raise(_ context.Context, floor time.Time) error {
	return s.commit(func() { s.raise(micros(floor)) })
}

func (s *memStore) raise(t int64) {
	if t <= s.d.floor {
		return
	}
	floor := fromMicros(t)
	for _, old := range s.openRows(func(j *jobs.Job) bool { return j.Key().Before(floor) }) {
		now := old.job
		now.GCAfter = floor
		s.put(old, now, old.ext, jobs.ID{}, false)
	}
	s.setFloor(t)
}

func (s *memStore) setFloor(t int64) {
	if t > s.d.floor {
		s.d.floor, s.lastTimestamp = t, max(s.lastTimestamp, t)
	}
}

func (s *memStore) obsoleteRows() []*memRow {
	floor := fromMicros(s.d.floor)
	return s.openRows(func(j *jobs.Job) bool { return j.IsObsolete(floor) })
}

// HasObsoleteRows reports whether open rows lie below the floor.
func (s *memStore) HasObsoleteRows() bool { return len(s.obsoleteRows()) > 0 }

func (s *memStore) failObsoleteRows() {
	for _, old := range s.obsoleteRows() {
		s.put(old, old.job.FailObsolete(s.nextTimestamp()), old.ext, jobs.ID{}, false)
	}
}

// Refresh restarts the retention of old open jobs: program jobs, and hash jobs whose home is this node.
func (s *memStore) Refresh(_ context.Context, before time.Time, limit int) (n int, err error) {
	err = s.commit(func() {
		for _, old := range s.openRows(func(j *jobs.Job) bool { return (j.Home == s.name || j.Kind != "") && j.Key().Before(before) }) {
			if n == limit {
				break
			}
			now := old.job
			now.GCAfter = s.nextTimestamp()
			s.put(old, now, old.ext, jobs.ID{}, false)
			n++
		}
	})
	return n, err
}
