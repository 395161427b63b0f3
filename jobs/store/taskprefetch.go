package store

import (
	"context"
	"database/sql"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// A query costs about as much as a row that it returns, and each column costs too. So a transaction that
// will change many program jobs reads them together, and derives what it can of their rows in the table
// jobs from their tasks.

var prefetchTasksSQL = `
SELECT j.v1, j.origin, j.created_at, j.lseq,
  j.rank = 0 AND j.gc_after = 0 AND j.attempts = 0 AND j.lost = 0 AND j.retries = 0 AND j.restarts = 0 AND j.mark = 0 AND j.own_epoch = 0 AND j.home = ''
    AND j.verified = 0 AND j.pulled = 0 AND j.ck_done = 0 AND j.kept IS NULL AND j.ext IS NULL AND j.priority = t.priority AND j.owner IS t.owner,
  ` + cachedTaskColumns + `
FROM jobs AS j CROSS JOIN tasks AS t ON t.n = j.n LEFT JOIN actions AS a ON a.n = j.n WHERE j.id IN (` + repeat(prefetchRows, "?") + `)`

// prefetchTasks reads the program jobs among ids, so that get and loadTask need no query.
func (w *writer) prefetchTasks(ids []jobs.ID) error {
	var uncached []any
	for i := range ids {
		if w.s.leased.get(ids[i]) == nil {
			uncached = append(uncached, ids[i][:])
		}
	}
	for some := range slices.Chunk(uncached, prefetchRows) {
		args := make([]any, prefetchRows) // NULL matches no job
		copy(args, some)
		if err := sqlrows.Each(context.Background(), w.once.query, prefetchTasksSQL, w.addPrefetched, args...); err != nil {
			return err
		}
	}
	return nil
}

// addPrefetched caches a row of prefetchTasksSQL, unless the transaction has a newer copy.
func (w *writer) addPrefetched(from scanner) error {
	var r row
	var v1 sql.RawBytes
	var created int64
	var isUnchanged bool // since the job was submitted
	t, err := scanCachedTask(from, &v1, &r.job.Origin, &created, &r.lseq, &isUnchanged)
	if err != nil || w.tasks.byN[t.n] != nil {
		return err
	}
	w.tasks.add(t)
	if isUnchanged {
		r.job = jobs.Job{ID: t.id, Kind: t.kind, Owner: t.owner, Iterations: 1, Priority: uint8(t.priority), Origin: r.job.Origin, CreatedAt: instant(created)}
		copy(r.job.V1[:], v1)
		r.n = t.n
		w.remember(r)
	}
	return nil
}

// exists reports whether a query returns a row. It costs a fifth of reading a job that is absent.
func (w *writer) exists(query string, args ...any) (bool, error) {
	var one int
	err := w.once.scan(&one, query, args...)
	if err == sql.ErrNoRows {
		return false, nil
	}
	return err == nil, err
}
