package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"time"
	"workmanager/jobs"
)

// What travels with the row of a job of a kind, and how a row that came with it is stored.

const briefSQL = `SELECT t.input_size, t.output_size, t.info, a.action FROM tasks AS t JOIN actions AS a ON a.n = t.n WHERE t.n = ?`

// scanBrief reads the brief of a row, nil if it has none.
func scanBrief(r *sql.Row) (*jobs.Brief, error) {
	var b jobs.Brief
	var t jobs.Task
	var info []byte
	err := r.Scan(&b.Input, &b.Output, &info, &b.Action)
	if err == sql.ErrNoRows {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(info, &t)
	}
	if err == nil {
		b.Name, b.Retries, b.Needs, b.OutputType = t.Name, t.Retries, t.Needs, t.OutputType
		err = b.Read()
	}
	if err != nil {
		return nil, fmt.Errorf("read the brief of a job: %w", err)
	}
	return &b, nil
}

// withBrief returns the row as it travels, with its brief.
func (w *writer) withBrief(r *row) (jobs.Row, error) {
	out := r.wire()
	if r.job.Kind == "" || r.job.Purged || !w.s.opt.Pair {
		return out, nil
	}
	s, err := w.once.stmt(context.Background(), briefSQL)
	if err == nil {
		out.Brief, err = scanBrief(s.QueryRowContext(context.Background(), r.n))
	}
	return out, err
}

// briefNew adds its brief to the row that was inserted last.
func (w *writer) briefNew(r *row) (err error) {
	if w.s.opt.Pair {
		w.changed[len(w.changed)-1].Row, err = w.withBrief(r)
	}
	return err
}

// addBriefs completes rows that were read in one snapshot. ns has their places.
func (s *Store) addBriefs(ctx context.Context, tx *sql.Tx, rows []jobs.Row, ns []int64) (err error) {
	for i := 0; i < len(rows) && err == nil; i++ {
		if rows[i].Job.Kind != "" && !rows[i].Job.Purged {
			rows[i].Brief, err = scanBrief(tx.QueryRowContext(ctx, briefSQL, ns[i]))
		}
	}
	return err
}

// take makes a merged row, whose contents are here, that of its job.
func (w *writer) take(old row, here *jobs.Row, in jobs.Row, a jobs.Arrival, via jobs.ID) error {
	if here != nil && jobs.Conflict(here.Job, in.Job) {
		if err := w.conflict(here.Job, in.Job, a.Row.Job); err != nil {
			return err
		}
	}
	if !a.Changed {
		return nil
	}
	r := row{job: a.Row.Job, n: old.n, ext: a.Row.Ext, via: via}
	if here == nil {
		return w.insertKind(r, &a.Row)
	}
	if r.job.Purged { // put erases what it has besides its row
		return w.put(old, &r, false)
	}
	// What the job has besides its row is made anew, but for the runs that it had here.
	t, found, err := w.taskOf(old.n)
	if err != nil {
		return err
	}
	erased := len(w.erased)
	if found {
		if err := w.dropTask(old.n); err != nil {
			return err
		}
		w.erased = w.erased[:erased] // nothing was: its client may name them as before
	}
	if err := w.insertBrief(old.n, &a.Row, t.Task); err != nil {
		return err
	}
	w.settled = true
	defer func() { w.settled = false }()
	return w.put(old, &r, false)
}

// insertKind inserts the row of a job of a kind, and what it has besides.
func (w *writer) insertKind(r row, full *jobs.Row) error {
	w.lseq++
	r.lseq = w.lseq
	if r.job.Rank == jobs.Completed {
		w.rseq++
		r.rseq = w.rseq
	}
	res, err := w.stmts.receive.ExecContext(context.Background(), receiveArgs(nil, &r)...)
	if err != nil {
		return err
	}
	if r.n, err = res.LastInsertId(); err != nil {
		return err
	}
	w.inserted(r)
	if !r.job.Purged {
		if err := w.insertBrief(r.n, full, jobs.Task{}); err != nil {
			return err
		}
	}
	return w.briefNew(&r)
}

// insertBrief inserts what a job has besides its row, with the names of the contents that it
// needs. t is what was known of its runs.
func (w *writer) insertBrief(n int64, r *jobs.Row, t jobs.Task) error {
	b, j := r.Brief, &r.Job
	if b == nil {
		return fmt.Errorf("job %s of kind %s came without what it is to do", j.ID, j.Kind)
	}
	completed := j.Rank == jobs.Completed && b.Output > 0
	t.Name, t.Retries, t.Needs, t.OutputType, t.Expired = b.Name, b.Retries, b.Needs, b.OutputType, j.Expired
	switch {
	case j.Ended():
		t.Phase, t.Due, t.Worker, t.Since, t.Done = jobs.Over, time.Time{}, "", time.Time{}, 0
		if completed && !j.Expired {
			t.Due = j.DoneAt.Add(w.s.opt.KeepContents)
		}
	case t.Phase == jobs.Over:
		t.Phase, t.Due, t.Failures = jobs.Ready, time.Time{}, 0
	}
	info, err := json.Marshal(t)
	if err != nil {
		return fmt.Errorf("save what a job of a kind has: %w", err)
	}
	input, files, err := b.Sums()
	if err != nil {
		return err
	}
	output, size := []byte(nil), int64(0)
	if completed {
		output, size = j.Result[:], b.Output
	}
	if err := w.once.exec(`
INSERT INTO tasks (n, kind, owner, priority, phase, due, attempt, input, input_size, output, output_size, files, class, memory, info)
VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)`, n, j.Kind, textIf(j.Owner != "", j.Owner), int64(j.Priority), int64(t.Phase), intIf(!t.Due.IsZero(), micros(t.Due)),
		t.Attempt, blobIf(input != nil, input), b.Input, blobIf(output != nil, output), size, blobIf(files != nil, files), int64(b.Needs.Class()), b.Needs.Memory, string(info)); err != nil {
		return err
	}
	if _, err := w.stmts.insertAction.ExecContext(context.Background(), n, b.Action); err != nil {
		return err
	}
	as := asInput
	if completed {
		as = asOutput
	}
	for _, c := range r.Contents() {
		if err := w.nameContent(n, as, j.Owner, c); err != nil {
			return err
		}
	}
	if t.Phase == jobs.Ready {
		w.readyKinds[readyKind{j.Kind, j.Owner}] = true
	}
	return nil
}
