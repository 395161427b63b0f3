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
	"workmanager/jobs/blobstore"
	"workmanager/jobs/mutant"
	"workmanager/jobs/replica"
	"workmanager/jobs/space"
	"workmanager/jobs/store"
)

// This file implements the blobs of memStore, which parks versions as jobs/store/replica_parked.go does.
// mutant.Broken is true only in a mutation test, which disables the named replication rule.

// parkedRow is a version of a job waiting for a missing blob: either the peer's latest version, or
// a local row whose file was lost.
type parkedRow struct {
	row   jobs.Row        // its LSeq is the position in the peer's feed
	first replica.Parking // what memStore.Parking reports while this is the oldest parked version
	boot  jobs.ID         // the peer's boot when it sent the version; zero for a local row
}

// blobState is memStore's volatile state for blobs.
type blobState struct {
	held            map[jobs.Value]int // number of uploads and responses in progress that protect each blob from deletion
	refs            map[jobs.Value]int // references from rows in effect
	recheck         map[jobs.ID]bool   // parked versions to recheck in this transaction
	dereferenced    []jobs.Value       // blobs that lost a reference in this transaction
	nextParkSeq     uint64             // sequence number for the next parked version
	crash           func()             // a crash point; may kill the node
	willCrash       func() bool        // reports whether the next crash point kills the node
	deferredDeletes []jobs.Value       // mutation tests only: purged blobs to delete at the next commit
	hasLostRow      bool               // a local row lost a blob and was parked; received program jobs are now sent back
}

func newBlobState() blobState {
	return blobState{held: map[jobs.Value]int{}, refs: map[jobs.Value]int{}, recheck: map[jobs.ID]bool{}}
}

func (s *memStore) updateRefs(old, now *memRow) {
	if now != nil && now.brief != nil {
		w := now.toRow()
		for _, c := range w.Contents() {
			s.refs[c.Sum]++
		}
	}
	if old != nil && old.brief != nil {
		w := old.toRow()
		for _, c := range w.Contents() {
			s.refs[c.Sum]--
			switch purged := now != nil && now.job.Purged; {
			case purged && mutant.Broken(mutant.RuleUnlinkThenConfirm):
				s.deferredDeletes = append(s.deferredDeletes, c.Sum)
			case purged && mutant.Broken(mutant.RuleSharedStays):
				delete(s.d.files, c.Sum)
			default:
				s.dereferenced = append(s.dereferenced, c.Sum)
			}
		}
	}
	if now != nil && now.via == (jobs.ID{}) && s.d.parked[now.job.ID] != nil && !mutant.Broken(mutant.RuleLookAgain) {
		s.recheck[now.job.ID] = true
	}
}

// beginTx returns a snapshot of the disk if the transaction is going to crash, and nil otherwise.
func (s *memStore) beginTx() *disk {
	s.dereferenced, s.deferredDeletes = append(s.dereferenced[:0], s.deferredDeletes...), nil
	if s.willCrash == nil || !s.willCrash() {
		return nil
	}
	return s.d.clone()
}

// crashBeforeCommit is the crash point between a transaction's writes and the commit. A crash rolls
// the disk back to the snapshot undo, which is nil if no crash is due.
func (s *memStore) crashBeforeCommit(undo *disk) {
	if undo == nil {
		s.crashPoint()
		return
	}
	if mutant.Broken(mutant.RuleRowThenUnlink) {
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

func (s *memStore) crashPoint() {
	if s.crash != nil {
		s.crash()
	}
}

// unpark drops a parked version and marks the blobs for deletion.
func (s *memStore) unpark(id jobs.ID) {
	if p := s.d.parked[id]; p != nil {
		delete(s.d.parked, id)
		for _, c := range p.row.Contents() {
			s.dereferenced = append(s.dereferenced, c.Sum)
		}
	}
}

// unlink deletes the blobs that have lost a reference in this transaction, unless they are still needed.
func (s *memStore) unlink() {
	for _, sum := range s.dereferenced {
		if !s.isNeeded(sum) {
			delete(s.d.files, sum)
		}
	}
	s.dereferenced = s.dereferenced[:0]
}

func (s *memStore) firstMissing(r *jobs.Row) (jobs.Content, bool) {
	for _, c := range r.Contents() {
		if !s.has(c) {
			return c, true
		}
	}
	return jobs.Content{}, false
}

// receive merges a version from the peer's feed. If a blob of the merged row is missing, the
// version is parked and the current row stays in effect.
func (s *memStore) receive(in jobs.Row, boot jobs.ID, floor time.Time) {
	old := s.d.rows[in.Job.ID]
	a := jobs.ReceiveAt(rowOrNil(old), in, floor, s.nextTimestamp)
	if _, lacks := s.firstMissing(&a.Row); lacks && !a.Ignored && !mutant.Broken(mutant.RuleContentFirst) {
		s.park(old, in, boot)
		return
	}
	s.unpark(in.Job.ID)
	if in.Job.Kind != "" {
		if old != nil && !a.Changed && !a.Echo && old.via == boot && boot != (jobs.ID{}) {
			s.put(old, old.job, old.ext, jobs.ID{}, false)
			return
		}
		a.Echo = a.Echo && !s.hasLostRow
	}
	s.applyArrival(old, in, a, boot, false)
}

// park keeps a version until the blobs arrive, replacing any earlier parked version.
func (s *memStore) park(old *memRow, in jobs.Row, boot jobs.ID) {
	if p := s.d.parked[in.Job.ID]; p != nil && mutant.Broken(mutant.RuleLastOneCounts) {
		in = jobs.Receive(&p.row, in, time.Time{}).Row
	}
	if mutant.Broken(mutant.RuleParkedFreesNone) && old != nil && in.Job.Rank == jobs.Completed {
		w := old.toRow()
		for _, c := range w.Contents() {
			s.refs[c.Sum]--
			s.dereferenced = append(s.dereferenced, c.Sum)
		}
	}
	first := s.parkingFor(&in, boot)
	s.unpark(in.Job.ID)
	s.d.parked[in.Job.ID] = &parkedRow{in, first, boot}
	if old != nil && old.job.GCAfter.Before(in.Job.Key()) && !mutant.Broken(mutant.RuleDroppedTogether) {
		now := old.job
		now.GCAfter = in.Job.Key()
		s.put(old, now, old.ext, jobs.ID{}, false)
		delete(s.recheck, in.Job.ID)
	}
}

// recheckParked applies the parked versions that no longer lack a blob, because the blobs have arrived or the row in
// effect has changed. The merged row counts as a local change, so the feed sends it to the peer.
func (s *memStore) recheckParked() {
	for len(s.recheck) > 0 {
		id := slices.MinFunc(slices.Collect(maps.Keys(s.recheck)), compareIDs)
		delete(s.recheck, id)
		p := s.d.parked[id]
		if p == nil {
			continue
		}
		old := s.d.rows[id]
		a := jobs.ReceiveParked(rowOrNil(old), p.row, fromMicros(s.d.floor))
		if _, lacks := s.firstMissing(&a.Row); lacks && !a.Ignored {
			continue
		}
		s.unpark(id)
		if !a.Ignored && a.Changed {
			s.putRow(old, a.Row, jobs.ID{}, false)
		}
	}
}

func compareIDs(a, b jobs.ID) int { return slices.Compare(a[:], b[:]) }

func (s *memStore) blobArrived(sum jobs.Value) {
	for id, p := range s.d.parked {
		if slices.ContainsFunc(p.row.Contents(), func(c jobs.Content) bool { return c.Sum == sum }) {
			s.recheck[id] = true
		}
	}
}

// reconcileBlobs makes rows and files consistent at startup.
func (s *memStore) reconcileBlobs() {
	d := s.d
	if mutant.Broken(mutant.RuleParkedIsDurable) {
		clear(d.parked)
	}
	for _, p := range d.parked {
		s.nextParkSeq = max(s.nextParkSeq, p.first.Oldest+1)
	}
	for _, r := range d.rows {
		s.updateRefs(nil, r)
	}
	if !mutant.Broken(mutant.RuleCompareAtStart) {
		s.parkDamaged()
	}
	for sum := range d.files {
		if !s.isNeeded(sum) {
			delete(d.files, sum)
		}
	}
	for id := range d.parked { // the first commit applies the versions that can take effect
		s.recheck[id] = true
	}
}

// parkDamaged parks the rows with a lost file.
func (s *memStore) parkDamaged() {
	d := s.d
	for _, r := range d.feed.rows {
		if r == nil || r.brief == nil {
			continue
		}
		w := r.toRow()
		if _, lacks := s.firstMissing(&w); !lacks {
			continue
		}
		s.hasLostRow = true
		s.park(nil, w, jobs.ID{})
		d.feed.set(int64(r.lseq), nil)
		if r.rseq > 0 {
			d.results.set(int64(r.rseq), nil)
			d.rseq++ // as in the real store; see parkLocalRow
		}
		s.updateCounts(&r.job, -1)
		s.updateRefs(r, nil)
		delete(d.rows, r.job.ID)
		if !mutant.Broken(mutant.RuleReadAnew) {
			s.reading.Cursor = jobs.Cursor{}
			d.reading, d.mappings = s.reading, nil
		}
	}
}

// parkingFor returns a version's position among the parked versions. A newer version of a
// parked job keeps the job's position.
func (s *memStore) parkingFor(in *jobs.Row, boot jobs.ID) replica.Parking {
	if p := s.d.parked[in.Job.ID]; p != nil && !mutant.Broken(mutant.RuleParkedSince) {
		return p.first
	}
	s.nextParkSeq++
	return replica.Parking{Oldest: s.nextParkSeq - 1, Boot: boot, From: in.LSeq}
}

func (s *memStore) hasParkedResults() bool {
	for _, p := range s.d.parked {
		if p.row.Job.Rank == jobs.Completed {
			return true
		}
	}
	return false
}

// changeParked applies a fact (state change) to a job with only a parked version. Such a change ends the job,
// so the new row needs no blob and takes effect at once.
func (s *memStore) changeParked(f store.Fact) store.Effect {
	p := s.d.parked[f.ID]
	if p == nil {
		return store.Effect{}
	}
	now, changed := f.Apply(p.row.Job, s.nextTimestamp)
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

// heldBlob is an uploaded blob, protected from deletion until Release.
type heldBlob struct {
	s     *memStore
	c     jobs.Content
	ended bool
}

func (h *heldBlob) Content() jobs.Content { return h.c }

// Release ends the hold and deletes the blob if unreferenced.
func (h *heldBlob) Release() {
	if h.ended || h.s.checkOpen() != nil {
		return
	}
	h.ended = true
	s := h.s
	if s.held[h.c.Sum]--; s.held[h.c.Sum] == 0 {
		delete(s.held, h.c.Sum)
		if !s.isNeeded(h.c.Sum) && !mutant.Broken(mutant.RuleUnlinkAtEnd) {
			delete(s.d.files, h.c.Sum)
		}
	}
}

func (s *memStore) upload(b []byte, _ space.Purpose) (jobs.Upload, error) {
	c := blobOf(b)
	if err := s.checkOpen(); err != nil {
		return nil, err
	}
	if !mutant.Broken(mutant.RuleHoldThenLook) {
		s.held[c.Sum]++
	}
	s.d.files[c.Sum] = b
	return &heldBlob{s: s, c: c}, s.commit(func() { s.blobArrived(c.Sum) })
}

// Submit commits program jobs. Their blobs must have been uploaded, and not yet released.
func (s *memStore) Submit(_ context.Context, batch []jobs.TaskSpec) ([]jobs.Outcome, error) {
	out := make([]jobs.Outcome, len(batch))
	err := s.commit(func() {
		for i := range batch {
			out[i] = s.submit(&batch[i])
		}
	})
	s.crashPoint()
	return out, err
}

func (s *memStore) submit(spec *jobs.TaskSpec) jobs.Outcome {
	j, action, err := spec.Job()
	if err != nil {
		return jobs.Outcome{Err: err}
	}
	brief := jobs.NewBrief(spec, action)
	if err := brief.Read(); err != nil {
		return jobs.Outcome{Err: err}
	}
	old := s.d.rows[j.ID]
	switch {
	case old == nil:
		if p := s.d.parked[j.ID]; p != nil && p.row.Job.V1 != j.V1 && !p.row.Job.Purged {
			return jobs.Outcome{Job: p.row.Job, Err: jobs.Errorf(jobs.CodeConflict, "job %v exists with different data", j.ID)}
		}
		r := s.putRow(nil, jobs.Row{Job: j.Born(s.name, s.nextTimestamp(), nil), Brief: brief}, jobs.ID{}, false)
		return jobs.Outcome{Job: r.job, LSeq: r.lseq}
	case !old.job.Purged && old.job.V1 != j.V1:
		return jobs.Outcome{Job: old.job, LSeq: old.lseq, Err: jobs.Errorf(jobs.CodeConflict, "job %v exists with different data", j.ID)}
	case old.job.Missing:
		now, _ := old.job.Resend(s.nextTimestamp())
		r := s.putRow(old, jobs.Row{Job: now, Ext: old.ext, Brief: brief}, jobs.ID{}, false)
		return jobs.Outcome{Job: r.job, LSeq: r.lseq}
	}
	old = s.renumber(old)
	return jobs.Outcome{Job: old.job, LSeq: old.lseq, Existed: true}
}

// renumber gives an unchanged row with blobs a new lseq, so the peer receives the row and again
// confirms having the blobs.
func (s *memStore) renumber(r *memRow) *memRow {
	w := r.toRow()
	if len(w.Contents()) == 0 {
		return r
	}
	return s.put(r, r.job, r.ext, jobs.ID{}, false)
}

func (s *memStore) complete(id jobs.ID, output jobs.Upload) (jobs.Outcome, error) {
	var out jobs.Outcome
	err := s.commit(func() {
		old := s.d.rows[id]
		if old == nil {
			out.Err = jobs.Errorf(jobs.CodeNotFound, "job %v is not here", id)
			return
		}
		c := output.Content()
		now, changed := old.job.Complete(c.Sum, s.nextTimestamp())
		if !changed {
			old = s.renumber(old)
			out = jobs.Outcome{Job: old.job, LSeq: old.lseq, Existed: true}
			return
		}
		r := s.putRow(old, jobs.Row{Job: now, Ext: old.ext, Brief: old.brief.With(c.Size, "")}, jobs.ID{}, false)
		out = jobs.Outcome{Job: r.job, LSeq: r.lseq}
	})
	s.crashPoint()
	return out, err
}

func (s *memStore) Parked(id jobs.ID) bool { return s.d.parked[id] != nil }

// Parking summarizes the parked versions. Oldest and Next are sequence numbers, assigned in the order of parking.
func (s *memStore) Parking() replica.Parking {
	all := replica.Parking{Oldest: s.nextParkSeq}
	for _, p := range s.d.parked {
		if p.first.Oldest < all.Oldest {
			all = p.first
		}
	}
	all.Jobs, all.Next = len(s.d.parked), s.nextParkSeq
	return all
}

// Wants returns requests for the missing blobs. See sync.Contents.
func (s *memStore) Wants(_ context.Context, limit int) ([]replica.Want, error) {
	var out []replica.Want
	for id, p := range s.d.parked {
		if c, lacks := s.firstMissing(&p.row); lacks {
			out = append(out, replica.Want{ID: id, Sum: c.Sum, Size: c.Size, Boot: p.boot, LSeq: p.row.LSeq})
		}
	}
	slices.SortFunc(out, func(a, b replica.Want) int { return cmp.Or(cmp.Compare(a.Size, b.Size), compareIDs(a.ID, b.ID)) })
	return out[:min(len(out), limit)], s.checkOpen()
}

// Offer responds to the peer's request for a blob. See sync.Contents.
func (s *memStore) Offer(_ context.Context, w replica.Want) (replica.Offer, error) {
	b := s.d.files[w.Sum]
	if b != nil && (blobOf(b).Sum == w.Sum || mutant.Broken(mutant.RuleCheckOffered)) {
		return replica.Offer{Body: io.NopCloser(bytes.NewReader(b))}, s.checkOpen()
	}
	delete(s.d.files, w.Sum)
	if s.refs[w.Sum] > 0 {
		if err := s.commit(s.parkDamaged); err != nil {
			return replica.Offer{}, err
		}
	}
	if r := s.d.rows[w.ID]; r != nil && !mutant.Broken(mutant.RuleRowInAnswer) {
		row := r.toRow()
		return replica.Offer{Row: &row}, s.checkOpen()
	}
	return replica.Offer{}, s.checkOpen()
}

// Got stores the peer's response to a request for a blob. See sync.Contents.
func (s *memStore) Got(_ context.Context, w replica.Want, o replica.Offer) (changed []jobs.Changed, err error) {
	var b []byte
	if o.Body != nil {
		if b, err = io.ReadAll(o.Body); err != nil {
			return nil, err
		}
		if blobOf(b).Sum != w.Sum && !mutant.Broken(mutant.RuleCheckFetched) {
			return nil, blobstore.ErrDamaged
		}
	}
	err = s.commit(func() {
		switch p := s.d.parked[w.ID]; {
		case o.Body != nil:
			if s.isNeeded(w.Sum) || mutant.Broken(mutant.RuleOnlyWanted) {
				s.d.files[w.Sum] = b
				s.blobArrived(w.Sum)
			}
		case p == nil || (p.boot != w.Boot || p.row.LSeq != w.LSeq) && !mutant.Broken(mutant.RuleLateAnswer):
		case o.Row != nil:
			s.receive(*o.Row, p.boot, fromMicros(s.d.floor))
		case !mutant.Broken(mutant.RuleGiveUp):
			s.abandonParked(p)
		}
	})
	return slices.Clone(s.changed), err
}

func (s *memStore) isNeeded(sum jobs.Value) bool {
	if s.held[sum] > 0 || s.refs[sum] > 0 {
		return true
	}
	for _, p := range s.d.parked {
		if slices.ContainsFunc(p.row.Contents(), func(c jobs.Content) bool { return c.Sum == sum }) {
			return true
		}
	}
	return false
}

// abandonParked drops a parked version whose blob neither node has. If a row is in effect, the job runs
// again; otherwise the job is marked as missing the input.
func (s *memStore) abandonParked(p *parkedRow) {
	id := p.row.Job.ID
	s.unpark(id)
	if s.d.rows[id] != nil || p.row.Job.Ended() && p.row.Job.Key().Before(fromMicros(s.d.floor)) || mutant.Broken(mutant.RuleMissingIsKnown) {
		return
	}
	s.putRow(nil, jobs.Row{Job: p.row.Job.Miss(s.nextTimestamp()), Brief: p.row.Brief.With(0, "")}, jobs.ID{}, false)
}

func (p *parkedRow) String() string { return fmt.Sprintf("%+v", p.row.Job) }
