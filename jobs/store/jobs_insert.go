package store

import (
	"context"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs"
)

// This file inserts rows into the SQL table "jobs". Nearly every ID is new, so a row is
// inserted without first checking whether it exists.

// maxInsertRows is how many rows share an INSERT. When clients submit one job per request, most commits
// then need only one INSERT.
const maxInsertRows = 16

// insertsByRowCount caches the INSERT that build returns for each number of rows from 1 to maxInsertRows.
func insertsByRowCount(build func(rows int) string) func(rows int) string {
	all := sync.OnceValue(func() (queries [maxInsertRows + 1]string) {
		for rows := 1; rows <= maxInsertRows; rows++ {
			queries[rows] = build(rows)
		}
		return queries
	})
	return func(rows int) string { return all()[rows] }
}

func repeat(rows int, row string) string { return row + strings.Repeat(", "+row, rows-1) }

// insertJobsSQL binds every column. insertFreshJobsSQL is for rows that satisfy isFresh. Without it,
// BenchmarkEnqueue takes a quarter longer.
var (
	insertJobsSQL = insertJobsWith(`id, v1, iterations, priority, origin, created_at, gc_after, rank, result, err, verified, done_at,
  pulled, purged, ck_done, ck_value, attempts, lost, own_epoch, home, lseq, rseq, via, rhash, ext, kept, owner, restarts, retries, kind, mark`)
	insertFreshJobsSQL = insertJobsWith(`id, v1, iterations, priority, origin, created_at, home, lseq, via, rhash, owner, kind`)
)

// insertJobsWith returns the INSERT of the given columns, which skips an ID that exists already.
//
// The parameters have no names, which the driver would look up individually. OR ROLLBACK may let SQLite skip the
// statement journal, though not for several rows; any error but a duplicate ID aborts the transaction anyway.
func insertJobsWith(columns string) func(rows int) string {
	values := "(" + repeat(strings.Count(columns, ",")+1, "?") + ")"
	return insertsByRowCount(func(rows int) string {
		return "INSERT OR ROLLBACK INTO jobs (" + columns + ") VALUES " + repeat(rows, values) + " ON CONFLICT (id) DO NOTHING"
	})
}

// appendJobArgs appends the arguments of insertJobsSQL for one row.
func appendJobArgs(args []any, r *row) []any {
	j := &r.job
	return append(args, j.ID[:], blobIf(!j.Purged, j.V1[:]), int64(j.Iterations), int64(j.Priority), j.Origin, micros(j.CreatedAt),
		micros(j.GCAfter), int64(j.Rank), blobIf(j.Rank == jobs.Completed && !j.Purged, j.Result[:]), textIf(j.Rank == jobs.Failed, j.Err),
		j.Verified, intIf(j.Rank != jobs.Open, micros(j.DoneAt)), j.Pulled, j.Purged, int64(j.Checkpoint.Done),
		blobIf(j.Checkpoint.Done > 0, j.Checkpoint.Value[:]), int64(j.Attempts), int64(j.Lost), int64(j.OwnEpoch), j.Home,
		int64(r.lseq), intIf(r.rseq > 0, int64(r.rseq)), blobIf(r.via != jobs.ID{}, r.via[:]), j.Hash(), blobIf(len(r.ext) > 0, r.ext), encodeKept(j),
		textIf(j.Owner != "", j.Owner), int64(j.Restarts), int64(j.Retries), textIf(j.Kind != "", j.Kind), markOf(j))
}

// The values of the column "mark".
const (
	markNone = iota
	markMissing
	markExpired
)

// markOf returns the value of the column "mark", which encodes Job.Missing and Job.Expired.
func markOf(j *jobs.Job) int64 {
	switch {
	case j.Missing:
		return markMissing
	case j.Expired:
		return markExpired
	}
	return markNone
}

// appendFreshJobArgs appends the arguments of insertFreshJobsSQL for one row.
func appendFreshJobArgs(args []any, r *row) []any {
	j := &r.job
	return append(args, j.ID[:], j.V1[:], int64(j.Iterations), int64(j.Priority), j.Origin, micros(j.CreatedAt), j.Home,
		int64(r.lseq), blobIf(r.via != jobs.ID{}, r.via[:]), j.Hash(), textIf(j.Owner != "", j.Owner), textIf(j.Kind != "", j.Kind))
}

// isFresh reports whether a row is open, and has only the fields that every new job has.
func (r *row) isFresh() bool {
	j := &r.job
	fresh := jobs.Job{
		ID: j.ID, V1: j.V1, Iterations: j.Iterations, Priority: j.Priority,
		Origin: j.Origin, CreatedAt: j.CreatedAt, Home: j.Home, Owner: j.Owner, Kind: j.Kind,
	}
	return *j == fresh && len(r.ext) == 0
}

// isAsSubmitted reports whether the row of a program job is unchanged since its submission.
func (r *row) isAsSubmitted() bool {
	return r.isFresh() && r.job.Iterations == 1 && r.job.Home == ""
}

// execInsert assigns the next sequence numbers to up to maxInsertRows rows, and inserts those whose IDs are new.
// It returns how many it inserted. If that is all of them, it also sets their row numbers.
func (w *rowWriter) execInsert(rows []row) (inserted int, err error) {
	query, appendArgs := insertFreshJobsSQL, appendFreshJobArgs
	if slices.ContainsFunc(rows, func(r row) bool { return !r.isFresh() }) {
		query, appendArgs = insertJobsSQL, appendJobArgs
	}

	args := make([]any, 0, 12*len(rows))
	lseq, rseq := w.lseq, w.rseq
	for i := range rows {
		r := &rows[i]
		lseq++
		r.lseq = lseq
		if hasRSeq(&r.job) {
			rseq++
			r.rseq = rseq
		}
		args = appendArgs(args, r)
	}

	ctx := context.Background()
	stmt, err := w.db.stmt(ctx, query(len(rows)))
	if err != nil {
		return 0, err
	}
	res, err := stmt.ExecContext(ctx, args...)
	if err != nil {
		return 0, err
	}

	n, err := res.RowsAffected()
	if err != nil || int(n) < len(rows) {
		return int(n), err
	}

	last, err := res.LastInsertId()
	for i := range rows { // the rows of one statement get consecutive numbers
		rows[i].n = last - int64(len(rows)-1-i)
	}
	return len(rows), err
}

// insertHashRows inserts up to maxInsertRows rows of hash jobs, and sets the numbers of those that are new. It
// returns the stored rows of the others, in order.
func (w *rowWriter) insertHashRows(rows []row) (known []row, err error) {
	inserted, err := w.execInsert(rows)
	if err != nil {
		return nil, err
	}

	if inserted == len(rows) {
		for i := range rows {
			w.acceptInsert(&rows[i])
		}
		return nil, nil
	}

	if err := w.flush(); err != nil {
		return nil, err
	}

	for i := range rows {
		r := &rows[i]
		stored, err := scanRow(w.db.stmts.get.QueryRowContext(context.Background(), r.job.ID[:]))
		if err != nil {
			return nil, err
		}

		if stored.lseq != r.lseq {
			known = append(known, stored)
			continue
		}
		r.n = stored.n
		w.acceptInsert(r)
	}

	return known, nil
}

// acceptInsert makes an inserted row part of the transaction, and advances the writer's sequence numbers to the row's.
func (w *rowWriter) acceptInsert(r *row) {
	w.lseq, w.rseq = r.lseq, max(w.rseq, r.rseq)
	w.heads.inserted.Add(1)
	w.counts.count(jobs.Job{}, r.job)
	if r.job.Kind == "" { // a program job is not cached: leasing it reads the row together with its task
		w.cacheRow(*r)
	}
	w.changed = append(w.changed, jobs.Changed{Row: r.toReplicated(), RSeq: r.rseq, Via: r.via})
}

// insertProgramRows inserts up to maxInsertRows rows with one statement, and sets their numbers. If an ID
// exists already, it inserts none. The caller must pass the rows to keepRow in order, or call dropRows.
func (w *rowWriter) insertProgramRows(rows []row) (areNew bool, err error) {
	inserted, err := w.execInsert(rows)
	if err != nil || inserted == 0 {
		return false, err
	}
	if inserted < len(rows) {
		return false, w.dropRows()
	}
	return true, nil
}

// keepRow makes a row that insertProgramRows has inserted part of the transaction. The caller must add its task.
func (w *jobWriter) keepRow(r *row) error {
	w.rows.acceptInsert(r)
	if r.n > w.tasks.lastTask {
		return nil
	}
	return w.deleteTask(r.n) // an external tool may have deleted the row with this number, and left its task
}

// dropRows deletes the rows that insertProgramRows has inserted and that were not passed to keepRow.
func (w *rowWriter) dropRows() error {
	return w.db.exec("DELETE FROM jobs WHERE lseq > ?", int64(w.lseq))
}
