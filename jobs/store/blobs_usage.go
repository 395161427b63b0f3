package store

import (
	"context"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// A client's usage includes the small blobs in the rows of its jobs. Summing them reads every job, so a start
// counts only one page of rows, and WatchBlobs counts the others. Until then the usage is too low, never too high.

const (
	usagePageEndSQL = `SELECT coalesce((SELECT n FROM tasks WHERE n > ?1 AND n <= ?2 ORDER BY n LIMIT 1 OFFSET ?3 - 1), ?2)`
	smallUsageSQL   = `
SELECT owner, sum(coalesce(length(small_input), 0) + coalesce(length(small_output), 0)) AS size
FROM tasks WHERE n > ? AND n <= ? AND owner <> '' GROUP BY owner HAVING size > 0`
)

// rowRange is the row numbers n with after < n <= last.
type rowRange struct{ after, last int64 }

func (r rowRange) contains(n int64) bool { return r.after < n && n <= r.last }
func (r rowRange) isEmpty() bool         { return r.after == r.last }

// countPage adds the next page of uncounted rows to the usage. No transaction may be open.
func (w *refWriter) countPage(ctx context.Context) error {
	var end int64
	if err := w.db.scan(&end, usagePageEndSQL, w.uncounted.after, w.uncounted.last, blobPage); err != nil {
		return err
	}
	sizes, err := countsByKey(ctx, w.db.conn.QueryContext, smallUsageSQL, w.uncounted.after, end)
	if err != nil {
		return err
	}
	w.usageMu.Lock()
	defer w.usageMu.Unlock()
	for owner, size := range sizes {
		w.usage[owner] += size
	}
	w.uncounted.after = end
	return nil
}

// countUsage counts the remaining rows. Each page blocks the writer, and is followed by a longer rest.
// Only one goroutine may call it.
func (s *Blobs) countUsage(ctx context.Context) error {
	var rest time.Duration
	for !s.w.refs.uncounted.isEmpty() {
		if err := ctxtime.Sleep(ctx, max(rest, time.Millisecond)); err != nil {
			return err
		}
		s.lockWriter()
		began := time.Now()
		err := s.w.refs.countPage(context.WithoutCancel(ctx)) // never interrupt the writer's connection
		s.unlockWriter()
		if err != nil {
			return s.readError("read the blob usage of clients", err)
		}
		rest = usageRest * time.Since(began)
	}
	return nil
}
