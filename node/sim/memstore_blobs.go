package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/content"
	"workmanager/jobs/store"
)

// What a store does with the contents of jobs of kinds. The comments name the rules; each has
// its mutant in package jobs.

// parkedRow is the last version of a job that the peer has sent, or one of this node's own
// that has lost its file, while a content that it names is not here.
type parkedRow struct {
	row   jobs.Row     // its lseq is the peer's
	first jobs.Parking // as if it were the oldest
	boot  jobs.ID      // of the peer then; zero for one of its own
}

// contents is what a start of a node knows of contents.
type contents struct {
	held     map[jobs.Value]int // by uploads, and by answers under way
	names    map[jobs.Value]int // rows in effect that name each
	look     map[jobs.ID]bool   // parked versions to look at again in this transaction
	gone     []jobs.Value       // that have lost a name in it
	parkings uint64             // the next number
	crash    func()             // may end the process in the middle of a commit
	doomed   func() bool        // it will, the next time
	late     []jobs.Value       // purged, and left for the next commit by a mutant
	lostRow  bool               // one was taken out of effect: the peer is shown all that is taken
}

func newContents() contents {
	return contents{held: map[jobs.Value]int{}, names: map[jobs.Value]int{}, look: map[jobs.ID]bool{}}
}

// named counts the names of contents when now takes the place of old.
func (s *memStore) named(old, now *memRow) {
	if now != nil && now.brief != nil {
		w := now.wire()
		for _, c := range w.Contents() {
			s.names[c.Sum]++
		}
	}
	if old != nil && old.brief != nil {
		w := old.wire()
		for _, c := range w.Contents() {
			s.names[c.Sum]--
			switch purged := now != nil && now.job.Purged; {
			case purged && jobs.Broken(jobs.RuleUnlinkThenConfirm):
				s.late = append(s.late, c.Sum)
			case purged && jobs.Broken(jobs.RuleSharedStays):
				delete(s.d.files, c.Sum)
			default:
				s.gone = append(s.gone, c.Sum)
			}
		}
	}
	if now != nil && now.via == (jobs.ID{}) && s.d.parked[now.job.ID] != nil && !jobs.Broken(jobs.RuleLookAgain) {
		s.look[now.job.ID] = true
	}
}

// begin returns the disk as it is before a transaction, if that will end in the middle.
func (s *memStore) begin() *disk {
	s.gone, s.late = append(s.gone[:0], s.late...), nil
	if s.doomed == nil || !s.doomed() {
		return nil
	}
	return s.d.clone()
}

// middle is between the writes of a transaction and its commit: what ends here has written
// nothing.
func (s *memStore) middle(undo *disk) {
	if undo == nil {
		s.end()
		return
	}
	if jobs.Broken(jobs.RuleRowThenUnlink) {
		s.unlink()
		undo.files = s.d.files
	}
	defer func() {
		if p := recover(); p != nil {
			starts := s.d.starts
			*s.d = *undo
			s.d.starts = starts
			panic(p)
		}
	}()
	s.crash()
}

// end is after a commit: the process may end here, too.
func (s *memStore) end() {
	if s.crash != nil {
		s.crash()
	}
}

// unpark drops a parked version. What has come of its contents has nobody that wants it now.
func (s *memStore) unpark(id jobs.ID) {
	if p := s.d.parked[id]; p != nil {
		delete(s.d.parked, id)
		for _, c := range p.row.Contents() {
			s.gone = append(s.gone, c.Sum)
		}
	}
}

// unlink deletes contents that have lost their last name, and that no parked version wants.
func (s *memStore) unlink() {
	for _, sum := range s.gone {
		if !s.wanted(sum) {
			delete(s.d.files, sum)
		}
	}
	s.gone = s.gone[:0]
}

// lacks returns the first content that a row names and that is not here.
func (s *memStore) lacks(r *jobs.Row) (jobs.Content, bool) {
	for _, c := range r.Contents() {
		if !s.has(c) {
			return c, true
		}
	}
	return jobs.Content{}, false
}

// receive takes a version from the peer's feed: it becomes the row if all that the merged row
// names is here. Else it is parked, and the row in effect stays.
func (s *memStore) receive(in jobs.Row, boot jobs.ID, floor time.Time) {
	old := s.d.rows[in.Job.ID]
	a := jobs.Receive(here(old), in, floor)
	if _, lacks := s.lacks(&a.Row); lacks && !a.Ignored && !jobs.Broken(jobs.RuleContentFirst) {
		s.park(old, in, boot)
		return
	}
	s.unpark(in.Job.ID)
	if in.Job.Kind != "" && !jobs.Broken(jobs.RuleLostRowComesBack) {
		if old != nil && !a.Changed && !a.Echo && old.via == boot && boot != (jobs.ID{}) {
			s.put(old, old.job, old.ext, jobs.ID{}, false)
			return
		}
		a.Echo = a.Echo && !s.lostRow
	}
	s.arrive(old, in, a, boot, false)
}

// park keeps a version until its contents are here. The last one counts.
func (s *memStore) park(old *memRow, in jobs.Row, boot jobs.ID) {
	if p := s.d.parked[in.Job.ID]; p != nil && jobs.Broken(jobs.RuleLastOneCounts) {
		in = jobs.Receive(&p.row, in, time.Time{}).Row
	}
	if jobs.Broken(jobs.RuleParkedFreesNone) && old != nil && in.Job.Rank == jobs.Completed {
		w := old.wire()
		for _, c := range w.Contents() {
			s.names[c.Sum]--
			s.gone = append(s.gone, c.Sum)
		}
	}
	first := s.since(&in, boot)
	s.unpark(in.Job.ID)
	s.d.parked[in.Job.ID] = &parkedRow{in, first, boot}
	if old != nil && old.job.GCAfter.Before(in.Job.Key()) && !jobs.Broken(jobs.RuleDroppedTogether) {
		now := old.job
		now.GCAfter = in.Job.Key()
		s.put(old, now, old.ext, jobs.ID{}, false)
		delete(s.look, in.Job.ID)
	}
}

// lookAgain takes in parked versions that may be true now: their contents have come, or the
// row in effect has changed. That is a change of this node's own.
func (s *memStore) lookAgain() {
	for len(s.look) > 0 {
		id := slices.MinFunc(slices.Collect(maps.Keys(s.look)), compareIDs)
		delete(s.look, id)
		p := s.d.parked[id]
		if p == nil {
			continue
		}
		old := s.d.rows[id]
		a := jobs.Receive(here(old), p.row, instant(s.d.floor))
		if _, lacks := s.lacks(&a.Row); lacks && !a.Ignored {
			continue
		}
		s.unpark(id)
		if !a.Ignored && a.Changed {
			via := jobs.ID{}
			if jobs.Broken(jobs.RuleOwnChange) {
				via = p.boot
			}
			s.putRow(old, a.Row, via, false)
		}
	}
}

func compareIDs(a, b jobs.ID) int { return slices.Compare(a[:], b[:]) }

// arrived has the parked versions looked at again that name a content: it is here.
func (s *memStore) arrived(sum jobs.Value) {
	for id, p := range s.d.parked {
		if slices.ContainsFunc(p.row.Contents(), func(c jobs.Content) bool { return c.Sum == sum }) {
			s.look[id] = true
		}
	}
}

// compareContents makes rows and files agree at the start.
func (s *memStore) compareContents() {
	d := s.d
	if jobs.Broken(jobs.RuleParkedIsDurable) {
		clear(d.parked)
	}
	for _, p := range d.parked {
		s.parkings = max(s.parkings, p.first.Oldest+1)
	}
	for _, r := range d.rows {
		s.named(nil, r)
	}
	if !jobs.Broken(jobs.RuleCompareAtStart) {
		s.parkOwn()
	}
	for sum := range d.files {
		if !s.wanted(sum) {
			delete(d.files, sum)
		}
	}
	for id := range d.parked { // what can take effect does so with the first commit
		s.look[id] = true
	}
}

// parkOwn parks the rows that have lost a file.
func (s *memStore) parkOwn() {
	d := s.d
	for _, r := range d.feed.rows {
		if r == nil || r.brief == nil {
			continue
		}
		w := r.wire()
		if _, lacks := s.lacks(&w); !lacks {
			continue
		}
		s.lostRow = true
		s.park(nil, w, jobs.ID{})
		d.feed.set(int64(r.lseq), nil)
		if r.rseq > 0 {
			d.done.set(int64(r.rseq), nil)
		}
		s.count(&r.job, -1)
		s.named(r, nil)
		delete(d.rows, r.job.ID)
		if !jobs.Broken(jobs.RuleReadAnew) {
			s.reading.Cursor = jobs.Cursor{}
			d.reading, d.pairs = s.reading, nil
		}
	}
}

// since returns from when on a version counts as parked.
func (s *memStore) since(in *jobs.Row, boot jobs.ID) jobs.Parking {
	if p := s.d.parked[in.Job.ID]; p != nil && !jobs.Broken(jobs.RuleParkedSince) {
		return p.first
	}
	s.parkings++
	return jobs.Parking{Oldest: s.parkings - 1, Boot: boot, From: in.LSeq}
}

func (s *memStore) parksResults() bool {
	for _, p := range s.d.parked {
		if p.row.Job.Rank == jobs.Completed {
			return true
		}
	}
	return false
}

// changeParked applies a fact to a job without a row in effect. What ends a parked version
// needs no content.
func (s *memStore) changeParked(f store.Fact) store.Effect {
	p := s.d.parked[f.ID]
	if p == nil {
		return store.Effect{}
	}
	now, changed := f.Apply(p.row.Job, s.stamp)
	if !changed {
		return store.Effect{}
	}
	row := jobs.Row{Job: now}
	if !now.Purged {
		row.Brief = p.row.Brief
	}
	s.unpark(f.ID)
	return store.Effect{Job: now, LSeq: s.putRow(nil, row, jobs.ID{}, false).lseq, Found: true, Changed: true}
}

// held is a content in the hands of somebody who is about to name it.
type heldContent struct {
	s     *memStore
	c     jobs.Content
	bytes []byte
	ended bool
}

func (h *heldContent) Content() jobs.Content { return h.c }

// Release ends the hold. Without a name the content goes.
func (h *heldContent) Release() {
	if h.ended || h.s.alive() != nil {
		return
	}
	h.ended = true
	s := h.s
	if s.held[h.c.Sum]--; s.held[h.c.Sum] == 0 {
		delete(s.held, h.c.Sum)
		if !s.wanted(h.c.Sum) && !jobs.Broken(jobs.RuleUnlinkAtEnd) {
			delete(s.d.files, h.c.Sum)
		}
	}
}

// keep receives a content and holds it.
func (s *memStore) keep(b []byte) (jobs.Upload, error) {
	c := contentOf(b)
	if err := s.alive(); err != nil {
		return nil, err
	}
	if !jobs.Broken(jobs.RuleHoldThenLook) {
		s.held[c.Sum]++
	}
	if !jobs.Broken(jobs.RuleFileThenRow) {
		s.d.files[c.Sum] = b
	}
	return &heldContent{s: s, c: c, bytes: b}, s.commit(func() { s.arrived(c.Sum) })
}

// Submit commits jobs of kinds, whose contents are held.
func (s *memStore) Submit(_ context.Context, batch []jobs.Order) ([]jobs.Outcome, error) {
	out := make([]jobs.Outcome, len(batch))
	err := s.commit(func() {
		for i := range batch {
			out[i] = s.submit(&batch[i])
		}
	})
	s.end()
	for i := range batch {
		for _, u := range uploadsOf(&batch[i]) {
			s.d.files[u.Content().Sum] = u.(*heldContent).bytes // it is, unless the rule is broken that it was before
		}
	}
	return out, err
}

func uploadsOf(o *jobs.Order) (all []jobs.Upload) {
	if o.Input != nil {
		all = append(all, o.Input)
	}
	for _, f := range o.Files {
		all = append(all, f.Upload)
	}
	return all
}

func (s *memStore) submit(o *jobs.Order) jobs.Outcome {
	j, action, err := o.Job()
	if err != nil {
		return jobs.Outcome{Err: err}
	}
	brief := jobs.NewBrief(o, action)
	if err := brief.Read(); err != nil {
		return jobs.Outcome{Err: err}
	}
	old := s.d.rows[j.ID]
	switch {
	case old == nil:
		if p := s.d.parked[j.ID]; p != nil && p.row.Job.V1 != j.V1 && !p.row.Job.Purged {
			return jobs.Outcome{Job: p.row.Job, Err: jobs.Errorf(jobs.CodeConflict, "job %v is other work", j.ID)}
		}
		r := s.putRow(nil, jobs.Row{Job: j.Born(s.name, s.stamp(), nil), Brief: brief}, jobs.ID{}, false)
		return jobs.Outcome{Job: r.job, LSeq: r.lseq}
	case !old.job.Purged && old.job.V1 != j.V1:
		return jobs.Outcome{Job: old.job, LSeq: old.lseq, Err: jobs.Errorf(jobs.CodeConflict, "job %v is other work", j.ID)}
	case old.job.Missing:
		now, _ := old.job.Resend(s.stamp())
		r := s.putRow(old, jobs.Row{Job: now, Ext: old.ext, Brief: brief}, jobs.ID{}, false)
		return jobs.Outcome{Job: r.job, LSeq: r.lseq}
	}
	old = s.renumber(old)
	return jobs.Outcome{Job: old.job, LSeq: old.lseq, Existed: true}
}

// renumber gives a row that names contents a new number, where a write has not changed it: so
// the peer gets it, and says again that it is in effect there.
func (s *memStore) renumber(r *memRow) *memRow {
	w := r.wire()
	if len(w.Contents()) == 0 {
		return r
	}
	return s.put(r, r.job, r.ext, jobs.ID{}, false)
}

// give completes a job with an output, which is held.
func (s *memStore) give(id jobs.ID, output jobs.Upload) (jobs.Outcome, error) {
	var out jobs.Outcome
	err := s.commit(func() {
		old := s.d.rows[id]
		if old == nil {
			out.Err = jobs.Errorf(jobs.CodeNotFound, "job %v is not here", id)
			return
		}
		c := output.Content()
		now, changed := old.job.Complete(c.Sum, s.stamp())
		if !changed {
			old = s.renumber(old)
			out = jobs.Outcome{Job: old.job, LSeq: old.lseq, Existed: true}
			return
		}
		r := s.putRow(old, jobs.Row{Job: now, Ext: old.ext, Brief: old.brief.With(c.Size, "")}, jobs.ID{}, false)
		out = jobs.Outcome{Job: r.job, LSeq: r.lseq}
	})
	s.end()
	s.d.files[output.Content().Sum] = output.(*heldContent).bytes // as in Submit
	return out, err
}

// Parked implements sync.Contents.
func (s *memStore) Parked(id jobs.ID) bool { return s.d.parked[id] != nil }

// Parking implements sync.Contents.
func (s *memStore) Parking() jobs.Parking {
	all := jobs.Parking{Oldest: s.parkings}
	for _, p := range s.d.parked {
		if p.first.Oldest < all.Oldest {
			all = p.first
		}
	}
	all.Jobs, all.Next = len(s.d.parked), s.parkings
	return all
}

// KeepsKinds implements sync.Contents.
func (s *memStore) KeepsKinds() bool {
	for _, r := range s.d.rows {
		if r.job.Kind != "" {
			return true
		}
	}
	return len(s.d.parked) > 0
}

// Wants implements sync.Contents.
func (s *memStore) Wants(_ context.Context, most int) ([]jobs.Want, error) {
	var out []jobs.Want
	for id, p := range s.d.parked {
		if c, lacks := s.lacks(&p.row); lacks {
			out = append(out, jobs.Want{ID: id, Sum: c.Sum, Size: c.Size, Boot: p.boot, LSeq: p.row.LSeq})
		}
	}
	slices.SortFunc(out, func(a, b jobs.Want) int { return cmp.Or(cmp.Compare(a.Size, b.Size), compareIDs(a.ID, b.ID)) })
	return out[:min(len(out), most)], s.alive()
}

// Offer implements sync.Contents.
func (s *memStore) Offer(_ context.Context, w jobs.Want) (jobs.Offer, error) {
	b := s.d.files[w.Sum]
	if b != nil && (contentOf(b).Sum == w.Sum || jobs.Broken(jobs.RuleCheckOffered)) {
		return jobs.Offer{Body: io.NopCloser(bytes.NewReader(b))}, s.alive()
	}
	delete(s.d.files, w.Sum)
	if s.names[w.Sum] > 0 {
		if err := s.commit(s.parkOwn); err != nil {
			return jobs.Offer{}, err
		}
	}
	if r := s.d.rows[w.ID]; r != nil && !jobs.Broken(jobs.RuleRowInAnswer) {
		row := r.wire()
		return jobs.Offer{Row: &row}, s.alive()
	}
	return jobs.Offer{}, s.alive()
}

// Got implements sync.Contents.
func (s *memStore) Got(_ context.Context, w jobs.Want, o jobs.Offer) (changed []jobs.Changed, err error) {
	var b []byte
	if o.Body != nil {
		if b, err = io.ReadAll(o.Body); err != nil {
			return nil, err
		}
		if contentOf(b).Sum != w.Sum && !jobs.Broken(jobs.RuleCheckFetched) {
			return nil, content.ErrDamaged
		}
	}
	err = s.commit(func() {
		switch p := s.d.parked[w.ID]; {
		case o.Body != nil:
			if s.wanted(w.Sum) || jobs.Broken(jobs.RuleOnlyWanted) {
				s.d.files[w.Sum] = b
				s.arrived(w.Sum)
			}
		case p == nil || (p.boot != w.Boot || p.row.LSeq != w.LSeq) && !jobs.Broken(jobs.RuleLateAnswer):
		case o.Row != nil:
			s.receive(*o.Row, p.boot, instant(s.d.floor))
		case !jobs.Broken(jobs.RuleGiveUp):
			s.giveUp(p)
		}
	})
	return slices.Clone(s.changed), err
}

// wanted reports whether a content is to be kept that has come: a parked version names it, or
// somebody holds it.
func (s *memStore) wanted(sum jobs.Value) bool {
	if s.held[sum] > 0 || s.names[sum] > 0 {
		return true
	}
	for _, p := range s.d.parked {
		if slices.ContainsFunc(p.row.Contents(), func(c jobs.Content) bool { return c.Sum == sum }) {
			return true
		}
	}
	return false
}

// giveUp drops a version whose content nobody has. The job is computed again if there is a
// row in effect, and else it is missing.
func (s *memStore) giveUp(p *parkedRow) {
	id := p.row.Job.ID
	s.unpark(id)
	if s.d.rows[id] != nil || p.row.Job.Ended() && p.row.Job.Key().Before(instant(s.d.floor)) || jobs.Broken(jobs.RuleMissingIsKnown) {
		return
	}
	s.putRow(nil, jobs.Row{Job: p.row.Job.Miss(s.stamp()), Brief: p.row.Brief.With(0, "")}, jobs.ID{}, false)
}

func (p *parkedRow) String() string { return fmt.Sprintf("%+v", p.row.Job) }
