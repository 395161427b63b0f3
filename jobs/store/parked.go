package store

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/content"
	"workmanager/jobs/store/internal/sqlrows"
)

// A version of a job from the peer is applied only when all its blobs (inputs or output) are on this
// node. Until then the version is parked: stored in the table parked, while readers see the current row.
// A boot is one lifetime of a node process, and row.via is the boot that sent a row. An lseq is a
// position in a node's replication feed. Retention drops an ended job whose Key (a time, raised by GCAfter) is before
// the floor. jobs.Receive merges two rows: Ignored means dropped by retention, Changed that the merge adds something,
// and Echo that the result equals the peer's row. A task is a program job's attempts and blob hashes, stored under
// the row number n. Job.Missing means that the input is lost; V1 is the hash of the command and inputs.
// jobs.Broken is true only in mutation tests, where node/internal/tools/sim shows why each rule is needed.

// parking is the writer's state for parked versions. The collections cover the open transaction.
type parking struct {
	isCurrentChunk bool                    // the chunk being applied is not a late duplicate
	recheck        map[jobs.ID]bool        // parked versions to check again
	unreplicated   map[int64]bool          // rows whose task changed and that still need a new lseq
	holds          []*content.Held         // blob files held until the transaction ends
	arrived        map[jobs.Value][]byte   // the small blobs of the version being applied
	parked         map[jobs.ID]*parkedInfo // changes to the index; nil removes an entry

	uncached []jobs.ID // failed jobs whose inputs must be fetched

	// lostRow is set once this boot has parked a local row. The peer does not send back rows received
	// from this boot, so from then on every version applied here is sent to the peer.
	lostRow bool
}

// receiveTask merges a version from the peer's feed. If a blob of the merged row is missing, the
// version is parked and the current row stays.
func (w *writer) receiveTask(in jobs.Row, boot jobs.ID, floor time.Time) error {
	old, current, err := w.currentRow(in.Job.ID)
	if err != nil || jobs.Broken(jobs.RuleLastOneCounts) && w.isParked(in.Job.ID) {
		return err
	}
	a := jobs.ReceiveAt(current, in, floor, w.stamp)
	if !a.Ignored {
		missing, err := w.firstMissingBlob(&a.Row, old.n)
		if err != nil {
			return err
		}
		if missing != nil && !jobs.Broken(jobs.RuleContentFirst) {
			return w.park(old, current, in, boot, *missing)
		}
	}
	if in.Job.Missing && current == nil && w.isParked(in.Job.ID) { // the peer declared the blob lost first
		p, parkedBoot, err := w.parkedVersion(in.Job.ID)
		if err != nil {
			return err
		}
		w.reportLoss(&p, parkedBoot)
	}
	if err := w.unpark(in.Job.ID); err != nil || a.Ignored {
		return err
	}
	if !a.Changed && !a.Echo && old.via == boot && boot != (jobs.ID{}) { // the peer sent this row earlier, and has since lost the row
		return w.put(old, &row{job: old.job, n: old.n, ext: old.ext}, false)
	}
	return w.applyVersion(old, current, in, a, w.viaOf(&a, boot))
}

// receiveTasks is receiveTask for consecutive versions of program jobs.
func (w *writer) receiveTasks(versions []jobs.Row, boot jobs.ID, floor time.Time) error {
	if !w.isCurrentChunk && !jobs.Broken(jobs.RuleLateParksNothing) { // a late chunk must not replace a newer parked version
		return nil
	}
	for len(versions) > 0 {
		rows := w.probablyNewRows(versions, boot, floor)
		stored, err := w.receiveNewTasks(rows, versions)
		if err != nil {
			return err
		}
		end := max(len(rows), 1)
		for _, in := range versions[stored:end] {
			if err := w.receiveTask(in, boot, floor); err != nil {
				return err
			}
		}
		versions = versions[end:]
	}
	return nil
}

// probablyNewRows returns the rows for insertProgramRows of the first versions, as long as these look
// like jobs that were just submitted, and carry their blobs.
func (w *writer) probablyNewRows(versions []jobs.Row, boot jobs.ID, floor time.Time) (rows []row) {
	for _, in := range versions[:min(len(versions), maxGroup)] {
		_, isCached := w.cache[in.Job.ID]
		if isCached || w.isParked(in.Job.ID) || len(in.Small) < len(in.Contents()) {
			break
		}
		a := jobs.ReceiveAt(nil, in, floor, w.stamp)
		r := row{job: a.Row.Job, ext: a.Row.Ext, via: w.viaOf(&a, boot)}
		if a.Ignored || !r.isAsSubmitted() {
			break
		}
		if rows == nil {
			rows = make([]row, 0, min(len(versions), maxGroup))
		}
		rows = append(rows, r)
	}
	return rows
}

// receiveNewTasks stores the first versions, given their probablyNewRows, and returns how many of them
// were new and complete.
func (w *writer) receiveNewTasks(rows []row, versions []jobs.Row) (stored int, err error) {
	if len(rows) == 0 {
		return 0, nil
	}
	if areNew, err := w.insertProgramRows(rows); !areNew || err != nil {
		return 0, err
	}
	for i := range rows {
		missing, err := w.firstMissingBlob(&versions[i], 0)
		if err != nil {
			return i, err
		}
		if missing != nil {
			return i, w.dropRows()
		}
		if err := w.addReplicatedTask(&rows[i], &versions[i]); err != nil {
			return i, err
		}
		change := &w.changed[len(w.changed)-1]
		change.Brief, change.Small = versions[i].Brief, versions[i].Small // stored as received
	}
	return len(rows), nil
}

// viaOf returns row.via for a version from the given boot: zero if the merged row must be sent back.
func (w *writer) viaOf(a *jobs.Arrival, boot jobs.ID) jobs.ID {
	if a.Echo && !w.lostRow {
		return boot
	}
	return jobs.ID{}
}

// currentRow returns the applied row and its replicated form, which is nil for an unknown job.
func (w *writer) currentRow(id jobs.ID) (row, *jobs.Row, error) {
	old, found, err := w.get(id)
	if err != nil || !found {
		return row{}, nil, err
	}
	full, err := w.withBrief(&old)
	return old, &full, err
}

// firstMissingBlob returns the first blob of a row that is not on this node, or nil. Earlier blobs are
// held until the transaction ends. n is the job's current row, or 0.
func (w *writer) firstMissingBlob(r *jobs.Row, n int64) (*jobs.Content, error) {
	clear(w.arrived)
	for _, c := range r.Contents() {
		if c.Size > content.SmallBytes {
			h, exists := w.s.files.Hold(c.Sum)
			if !exists {
				return &c, nil
			}
			w.holds = append(w.holds, h)
			continue
		}
		b, err := w.findSmallBlob(r, n, c)
		if err != nil {
			return nil, err
		}
		if b == nil {
			return &c, nil
		}
		w.arrived[c.Sum] = b
	}
	return nil, nil
}

// park stores a version until its blobs arrive, replacing any parked version of the same job.
func (w *writer) park(old row, current *jobs.Row, in jobs.Row, boot jobs.ID, missing jobs.Content) error {
	text, err := json.Marshal(in)
	if err != nil {
		return fmt.Errorf("park a version of a job: %w", err)
	}
	id := in.Job.ID
	if err := w.once.exec("INSERT INTO parked (id, boot, row) VALUES (?1, ?2, ?3) ON CONFLICT (id) DO UPDATE SET boot = ?2, row = ?3", id[:], boot[:], string(text)); err != nil {
		return err
	}
	w.indexParked(&in, boot, missing)
	if jobs.Broken(jobs.RuleParkedFreesNone) && current != nil {
		w.unlinkEarly(current.Contents()...)
	}
	if current == nil || !old.job.GCAfter.Before(in.Job.Key()) || jobs.Broken(jobs.RuleDroppedTogether) {
		return nil
	}
	now := row{job: old.job, n: old.n, ext: old.ext} // retention must drop the row and the version together
	now.job.GCAfter = in.Job.Key()
	err = w.put(old, &now, false)
	delete(w.recheck, id)
	return err
}

func (w *writer) indexParked(in *jobs.Row, boot jobs.ID, missing jobs.Content) {
	if was := w.parkedInTx(in.Job.ID); was != nil && (was.Boot != boot || was.LSeq != in.LSeq) {
		w.unreferenced = append(w.unreferenced, was.blobs...)
	}
	w.setParked(in.Job.ID, &parkedInfo{jobs.Want{ID: in.Job.ID, Sum: missing.Sum, Size: missing.Size, Boot: boot, LSeq: in.LSeq}, in.Contents(), in.Job.Rank == jobs.Completed})
}

func (w *writer) setParked(id jobs.ID, l *parkedInfo) {
	if w.parked == nil {
		w.parked = map[jobs.ID]*parkedInfo{}
	}
	w.parked[id] = l
}

func (w *writer) unpark(id jobs.ID) error {
	was := w.parkedInTx(id)
	if was == nil {
		return nil
	}
	w.unreferenced = append(w.unreferenced, was.blobs...)
	w.setParked(id, nil)
	return w.once.exec("DELETE FROM parked WHERE id = ?", id[:])
}

func (w *writer) isParked(id jobs.ID) bool { return w.parkedInTx(id) != nil }

func (w *writer) parkedInTx(id jobs.ID) *parkedInfo {
	if l, changed := w.parked[id]; changed {
		return l
	}
	return w.s.parked.get(id)
}

// hasParkedResults reports whether a completed version may be parked.
func (w *writer) hasParkedResults() bool {
	for _, l := range w.parked {
		if l != nil && l.isCompleted {
			return true
		}
	}
	return w.s.parked.hasResults()
}

const parkedSQL = `SELECT boot, row FROM parked WHERE id = ?`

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

func (w *writer) markForRecheck(id jobs.ID) {
	if w.isParked(id) {
		if w.recheck == nil {
			w.recheck = map[jobs.ID]bool{}
		}
		w.recheck[id] = true
	}
}

// recheckParked applies the marked versions that no longer miss a blob, because the blob has
// arrived or the current row has changed. The result is replicated as a change of this node.
func (w *writer) recheckParked() error {
	for len(w.recheck) > 0 {
		for _, id := range slices.SortedFunc(maps.Keys(w.recheck), compareIDs) {
			delete(w.recheck, id)
			if err := w.recheckVersion(id); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *writer) recheckVersion(id jobs.ID) error {
	if !w.isParked(id) {
		return nil
	}
	in, boot, err := w.parkedVersion(id)
	if err != nil {
		return err
	}
	old, current, err := w.currentRow(id)
	if err != nil {
		return err
	}
	floor, _ := w.s.Floor()
	a := jobs.ReceiveParked(current, in, floor)
	if a.Ignored {
		return w.unpark(id)
	}
	missing, err := w.firstMissingBlob(&a.Row, old.n)
	if err != nil {
		return err
	}
	if missing != nil {
		w.indexParked(&in, boot, *missing)
		return nil
	}
	if err := w.unpark(id); err != nil {
		return err
	}
	if a.Row.Job.IsObsolete(floor) {
		w.noteObsoleteRows()
	}
	return w.applyVersion(old, current, in, a, jobs.ID{})
}

// changeParked applies a state change to a job that has only a parked version. A change that ends the
// job is applied at once, because the ended row needs no blob.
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
		return Effect{Job: p.Job, Found: true, Err: jobs.Errorf(jobs.CodeConflict, "job %s was completed on node %s, and its output is still being replicated", f.ID, w.reading.Peer)}, nil
	}
	if err := w.unpark(f.ID); err != nil {
		return Effect{}, err
	}
	err = w.insertProgramJob(row{job: p.Job}, &p)
	return Effect{Job: p.Job, LSeq: w.lseq, Found: true, Changed: true}, err
}

func compareIDs(a, b jobs.ID) int { return bytes.Compare(a[:], b[:]) }

// parkOwn parks row n if the row requires a blob that this disk has lost, since the peer may still
// have a copy. The result reports whether the row was parked.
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
	w.markForRecheck(r.job.ID)
	if err := w.once.exec("DELETE FROM rcovs"); err != nil { // result cursors may cover the removed result
		return false, err
	}
	reading := w.reading // reread the peer's feed, which may have a newer version
	if !jobs.Broken(jobs.RuleReadAnew) {
		reading.Cursor = jobs.Cursor{}
	}
	return true, w.saveReading(reading)
}

// remove deletes a row and its task without replicating the deletion.
func (w *writer) remove(r row) error {
	if err := w.deleteTask(r.n); err != nil {
		return err
	}
	w.count(r.job, jobs.Job{})
	delete(w.cache, r.job.ID)
	if err := w.once.exec(dropSQL, r.n); err != nil {
		return err
	}
	return w.once.exec(highsSQL, int64(w.lseq), int64(w.rseq), int64(r.rseq))
}

// endParking publishes the parking changes of a transaction, or discards them after a rollback.
func (w *writer) endParking(committed bool) {
	if committed && len(w.parked) > 0 {
		w.s.parked.change(w.parked, w.s.opt.Now())
	}
	if committed {
		w.s.uncached.add(w.uncached...)
	}
	w.uncached = w.uncached[:0]
	clear(w.parked)
	clear(w.recheck)
	clear(w.arrived)
	clear(w.unreplicated)
	for _, h := range w.holds {
		h.Release()
	}
	w.holds = w.holds[:0]
}

// recheckAllParked rechecks the versions that loadParked has read.
func (s *Replica) recheckAllParked(ctx context.Context) error {
	if !s.Parking().Any() {
		return nil
	}
	return s.write(ctx, 1, func(w *writer) error {
		for _, id := range w.s.parked.waitingFor(jobs.Value{}) {
			w.markForRecheck(id)
		}
		return nil
	})
}

func (w *writer) loadParked(ctx context.Context) error {
	err := sqlrows.Each(ctx, w.conn.QueryContext, "SELECT boot, row FROM parked", func(from scanner) error {
		r, boot, err := scanParked(from)
		if err == nil && !jobs.Broken(jobs.RuleParkedIsDurable) {
			w.indexParked(&r, boot, jobs.Content{})
		}
		return err
	})
	w.s.parked.change(w.parked, w.s.opt.Now())
	clear(w.parked)
	return wrap("read parked versions", err)
}

// renumber assigns a new lseq to an unchanged row that references blobs. The peer then receives the
// row again, and acknowledges the row after fetching the blobs.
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

// submitParked is submit for a job that has a parked version or has lost its input. If done is
// false, the caller continues with a normal submission.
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
	resent, _ := old.job.Resend(w.stamp())
	full := jobs.Row{Job: resent, Ext: old.ext, Brief: brief}
	for _, u := range uploadsOf(o) { // applyVersion adds the references
		if b := smallBytes(u); b != nil {
			w.arrived[u.Content().Sum] = b
		}
	}
	if err := w.applyVersion(old, &jobs.Row{Job: old.job}, full, jobs.Arrival{Row: full, Changed: true}, jobs.ID{}); err != nil {
		return out, false, err
	}
	r, _, err := w.get(j.ID)
	if out = (jobs.Outcome{Job: r.job, LSeq: r.lseq}); err == nil {
		out.Ticket, err = w.leaseTo(o, r)
	}
	return out, true, err
}
