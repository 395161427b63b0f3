package store

import (
	"bytes"
	"context"
	"crypto/sha512"
	"database/sql"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/content"
	"workmanager/jobs/store/internal/sqlrows"
)

// A version of a job that the peer has sent takes effect when the contents that it names are
// here. Until then it is parked, beside the row in effect. The rules, and why each of them is
// needed: jobs/rulenames.go and node/sim.

// parking is what the writer knows of parked versions.
type parking struct {
	current bool                 // the chunk under way is not late
	look    map[jobs.ID]bool     // parked versions to look at again in this transaction
	untold  map[int64]bool       // rows whose run has changed in it, without a new number so far
	holds   []*content.Held      // of contents that it names
	parked  map[jobs.ID]*lacking // its changes; nil: parked no more

	uncached []jobs.ID // jobs that it leaves failed and without their inputs

	// lostRow is set once this start has taken a row out of effect. The peer does not send back
	// what it has from this start, so from then on it is shown every version that is taken here.
	lostRow bool
}

// receiveKind takes a version from the peer's feed: it becomes the row if all that the merged
// row names is here. Else it is parked, and the row in effect stays.
func (w *writer) receiveKind(in jobs.Row, boot jobs.ID, floor time.Time) error {
	old, here, err := w.here(in.Job.ID)
	if err != nil || jobs.Broken(jobs.RuleLastOneCounts) && w.isParked(in.Job.ID) {
		return err
	}
	a := jobs.Receive(here, in, floor)
	if !a.Ignored {
		lacks, err := w.lacks(&a.Row)
		if err != nil {
			return err
		}
		if lacks != nil && !jobs.Broken(jobs.RuleContentFirst) {
			return w.park(old, here, in, boot, *lacks)
		}
	}
	if in.Job.Missing && here == nil && w.isParked(in.Job.ID) { // the peer gave up first
		p, parkedBoot, err := w.parkedVersion(in.Job.ID)
		if err != nil {
			return err
		}
		w.reportLoss(&p, parkedBoot)
	}
	if err := w.unpark(in.Job.ID); err != nil || a.Ignored {
		return err
	}
	via := jobs.ID{}
	if a.Echo && !w.lostRow {
		via = boot
	}
	if !a.Changed && !a.Echo && old.via == boot && boot != (jobs.ID{}) { // the peer has less than it once sent
		return w.put(old, &row{job: old.job, n: old.n, ext: old.ext}, false)
	}
	return w.take(old, here, in, a, via)
}

// here returns the row in effect, and as it travels; nil if there is none.
func (w *writer) here(id jobs.ID) (row, *jobs.Row, error) {
	old, found, err := w.get(id)
	if err != nil || !found {
		return row{}, nil, err
	}
	full, err := w.withBrief(&old)
	return old, &full, err
}

// lacks returns the first content that a row names and that is not here. The others are held
// until the transaction is over.
func (w *writer) lacks(r *jobs.Row) (*jobs.Content, error) {
	for _, c := range r.Contents() {
		if c.Size > content.SmallBytes {
			h, there := w.s.files.Hold(c.Sum)
			if !there {
				return &c, nil
			}
			w.holds = append(w.holds, h)
			continue
		}
		if i := slices.IndexFunc(r.Small, func(b []byte) bool { return int64(len(b)) == c.Size && sha512.Sum512(b) == c.Sum }); i >= 0 {
			if err := w.once.exec(keepSmallSQL, c.Sum[:], r.Small[i]); err != nil {
				return nil, err
			}
			w.unnamed = append(w.unnamed, c) // it goes again unless the row takes effect
			continue
		}
		var one int
		if err := w.once.scan(&one, "SELECT 1 FROM contents WHERE sum = ?", c.Sum[:]); err == sql.ErrNoRows {
			return &c, nil
		} else if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// park keeps a version until its contents are here. The last one counts.
func (w *writer) park(old row, here *jobs.Row, in jobs.Row, boot jobs.ID, lacks jobs.Content) error {
	text, err := json.Marshal(in)
	if err != nil {
		return fmt.Errorf("park a version of a job: %w", err)
	}
	id := in.Job.ID
	if err := w.once.exec("INSERT INTO parked (id, boot, row) VALUES (?1, ?2, ?3) ON CONFLICT (id) DO UPDATE SET boot = ?2, row = ?3", id[:], boot[:], string(text)); err != nil {
		return err
	}
	w.notePark(&in, boot, lacks)
	if jobs.Broken(jobs.RuleParkedFreesNone) && here != nil {
		w.unlinkEarly(here.Contents()...)
	}
	if here == nil || !old.job.GCAfter.Before(in.Job.Key()) || jobs.Broken(jobs.RuleDroppedTogether) {
		return nil
	}
	now := row{job: old.job, n: old.n, ext: old.ext} // both are dropped together
	now.job.GCAfter = in.Job.Key()
	err = w.put(old, &now, false)
	delete(w.look, id)
	return err
}

// notePark records that a version is parked, and what it lacks.
func (w *writer) notePark(in *jobs.Row, boot jobs.ID, lacks jobs.Content) {
	if was := w.parkedNow(in.Job.ID); was != nil && (was.Boot != boot || was.LSeq != in.LSeq) {
		w.unnamed = append(w.unnamed, was.all...)
	}
	w.setParked(in.Job.ID, &lacking{jobs.Want{ID: in.Job.ID, Sum: lacks.Sum, Size: lacks.Size, Boot: boot, LSeq: in.LSeq}, in.Contents(), in.Job.Rank == jobs.Completed})
}

func (w *writer) setParked(id jobs.ID, l *lacking) {
	if w.parked == nil {
		w.parked = map[jobs.ID]*lacking{}
	}
	w.parked[id] = l
}

// unpark drops a parked version.
func (w *writer) unpark(id jobs.ID) error {
	was := w.parkedNow(id)
	if was == nil {
		return nil
	}
	w.unnamed = append(w.unnamed, was.all...)
	w.setParked(id, nil)
	return w.once.exec("DELETE FROM parked WHERE id = ?", id[:])
}

// isParked reports whether there is a parked version, as the open transaction leaves it.
func (w *writer) isParked(id jobs.ID) bool { return w.parkedNow(id) != nil }

func (w *writer) parkedNow(id jobs.ID) *lacking {
	if l, changed := w.parked[id]; changed {
		return l
	}
	return w.s.parked.get(id)
}

// parksResults reports whether a completed version may be parked.
func (w *writer) parksResults() bool {
	for _, l := range w.parked {
		if l != nil && l.result {
			return true
		}
	}
	return w.s.parked.hasResults()
}

const parkedSQL = `SELECT boot, row FROM parked WHERE id = ?`

// parkedVersion returns the parked version of a job.
func (w *writer) parkedVersion(id jobs.ID) (r jobs.Row, boot jobs.ID, err error) {
	s, err := w.once.stmt(context.Background(), parkedSQL)
	if err != nil {
		return r, boot, err
	}
	return scanParked(s.QueryRowContext(context.Background(), id[:]))
}

func scanParked(s scanner) (r jobs.Row, boot jobs.ID, err error) {
	var b, text []byte
	if err = s.Scan(&b, &text); err == nil {
		copy(boot[:], b)
		if err = json.Unmarshal(text, &r); err == nil && r.Brief != nil {
			err = r.Brief.Read()
		}
	}
	if err != nil {
		err = fmt.Errorf("read a parked version of a job: %w", err)
	}
	return r, boot, err
}

// lookAt has the parked version of a job looked at again in this transaction, if it has one.
func (w *writer) lookAt(id jobs.ID) {
	if w.isParked(id) {
		if w.look == nil {
			w.look = map[jobs.ID]bool{}
		}
		w.look[id] = true
	}
}

// lookAgain takes in parked versions that may be true now: their contents have come, or the
// row in effect has changed. That is a change of this node's own.
func (w *writer) lookAgain() error {
	for len(w.look) > 0 {
		for _, id := range slices.SortedFunc(maps.Keys(w.look), compareIDs) {
			delete(w.look, id)
			if err := w.lookAgainAt(id); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *writer) lookAgainAt(id jobs.ID) error {
	if !w.isParked(id) {
		return nil
	}
	in, boot, err := w.parkedVersion(id)
	if err != nil {
		return err
	}
	old, here, err := w.here(id)
	if err != nil {
		return err
	}
	floor, _ := w.s.Floor()
	a := jobs.Receive(here, in, floor)
	if a.Ignored {
		return w.unpark(id)
	}
	lacks, err := w.lacks(&a.Row)
	if err != nil {
		return err
	}
	if lacks != nil {
		w.notePark(&in, boot, *lacks)
		return nil
	}
	if err := w.unpark(id); err != nil {
		return err
	}
	return w.take(old, here, in, a, jobs.ID{})
}

// changeParked applies a fact to a job of which there is only a parked version. What ends
// the job needs no content, and takes effect at once.
func (w *writer) changeParked(f Fact) (Effect, error) {
	p, _, err := w.parkedVersion(f.ID)
	if err != nil {
		return Effect{}, err
	}
	var changed bool
	if p.Job, changed = f.Apply(p.Job, w.stamp); !changed || len(p.Contents()) > 0 {
		if p.Job.Rank != jobs.Completed {
			return Effect{}, nil
		}
		return Effect{Job: p.Job, Found: true, Err: jobs.Errorf(jobs.CodeConflict, "job %s was completed at node %s, and its output is on its way here", f.ID, w.reading.Peer)}, nil
	}
	if err := w.unpark(f.ID); err != nil {
		return Effect{}, err
	}
	err = w.insertKind(row{job: p.Job}, &p)
	return Effect{Job: p.Job, LSeq: w.lseq, Found: true, Changed: true}, err
}

func compareIDs(a, b jobs.ID) int { return bytes.Compare(a[:], b[:]) }

// parkOwn parks a row whose content is gone from this disk, if it is not true without it: the
// peer may have it still. It reports whether it did.
func (w *writer) parkOwn(n int64, sum jobs.Value) (bool, error) {
	r, err := scanRow(w.conn.QueryRowContext(context.Background(), rowByNSQL, n))
	if err != nil {
		return false, err
	}
	full, err := w.withBrief(&r)
	if err != nil || !slices.ContainsFunc(full.Contents(), func(c jobs.Content) bool { return c.Sum == sum }) {
		return false, err
	}
	if err := w.park(row{}, nil, full, jobs.ID{}, jobs.Content{}); err != nil {
		return false, err
	}
	if err := w.remove(r); err != nil {
		return false, err
	}
	w.lostRow = true
	w.lookAt(r.job.ID)
	if err := w.once.exec("DELETE FROM rcovs"); err != nil { // they may cover a result that is not here any more
		return false, err
	}
	reading := w.reading // what the peer has sent of it may be truer: it is read again
	if !jobs.Broken(jobs.RuleReadAnew) {
		reading.Cursor = jobs.Cursor{}
	}
	return true, w.saveReading(reading)
}

// remove takes a row out of effect that is not true.
func (w *writer) remove(r row) error {
	if err := w.unmakeTask(r.n); err != nil {
		return err
	}
	w.count(r.job, jobs.Job{})
	delete(w.cache, r.job.ID)
	if err := w.once.exec(dropSQL, r.n); err != nil {
		return err
	}
	return w.once.exec(highsSQL, int64(w.lseq), int64(w.rseq), int64(r.rseq))
}

// endParking makes the changes of a transaction known, or forgets them.
func (w *writer) endParking(committed bool) {
	if committed && len(w.parked) > 0 {
		w.s.parked.change(w.parked, w.s.opt.Now())
	}
	if committed {
		w.s.uncached.add(w.uncached...)
	}
	w.uncached = w.uncached[:0]
	clear(w.parked)
	clear(w.look)
	clear(w.untold)
	for _, h := range w.holds {
		h.Release()
	}
	w.holds = w.holds[:0]
}

// lookParked takes in the parked versions whose contents are here.
func (s *Store) lookParked(ctx context.Context) error {
	if !s.Parking().Any() {
		return nil
	}
	return s.write(ctx, 1, func(w *writer) error {
		for _, id := range w.s.parked.lacking(jobs.Value{}) {
			w.lookAt(id)
		}
		return nil
	})
}

// loadParked reads which versions are parked.
func (w *writer) loadParked(ctx context.Context) error {
	err := sqlrows.Each(ctx, w.conn.QueryContext, "SELECT boot, row FROM parked", func(from scanner) error {
		r, boot, err := scanParked(from)
		if err == nil && !jobs.Broken(jobs.RuleParkedIsDurable) {
			w.notePark(&r, boot, jobs.Content{})
		}
		return err
	})
	w.s.parked.change(w.parked, w.s.opt.Now())
	clear(w.parked)
	return wrap("read parked versions", err)
}

// renumber gives a row that names contents a new number, where a write has not changed it: so
// the peer gets it, and says again that it is in effect there.
func (w *writer) renumber(r row) (row, error) {
	if r.job.Kind == "" || !w.paired() {
		return r, nil
	}
	full, err := w.withBrief(&r)
	if err != nil || len(full.Contents()) == 0 {
		return r, err
	}
	next := row{job: r.job, n: r.n, ext: r.ext}
	err = w.put(r, &next, false)
	return next, err
}

// submitParked is submit for a job of which there is a parked version, or one that has lost
// its input. done is false if it is submitted like others.
func (w *writer) submitParked(o *jobs.Order, j jobs.Job, action []byte, old row, found bool) (out jobs.Outcome, done bool, err error) {
	if !found {
		if !w.isParked(j.ID) {
			return out, false, nil
		}
		p, _, err := w.parkedVersion(j.ID)
		if err == nil && !p.Job.Purged && p.Job.V1 != j.V1 {
			return knownOutcome(row{job: p.Job}, &j), true, nil
		}
		return out, false, err
	}
	if !old.job.Missing || old.job.V1 != j.V1 {
		return out, false, nil
	}
	brief := jobs.NewBrief(o, action)
	if err := brief.Read(); err != nil {
		return out, false, err
	}
	again, _ := old.job.Resend(w.stamp())
	full := jobs.Row{Job: again, Ext: old.ext, Brief: brief}
	for _, u := range uploadsOf(o) { // take names them
		if own, ok := u.(*Upload); ok && own.held.Small != nil {
			if err := w.once.exec(keepSmallSQL, own.held.Sum[:], own.held.Small); err != nil {
				return out, false, err
			}
		}
	}
	if err := w.take(old, &jobs.Row{Job: old.job}, full, jobs.Arrival{Row: full, Changed: true}, jobs.ID{}); err != nil {
		return out, false, err
	}
	r, _, err := w.get(j.ID)
	if out = (jobs.Outcome{Job: r.job, LSeq: r.lseq}); err == nil {
		out.Ticket, err = w.leaseTo(o, r)
	}
	return out, true, err
}
