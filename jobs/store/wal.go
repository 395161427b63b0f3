package store

import (
	"context"
	"time"

	"workmanager/jobs/store/internal/datadir"
)

// checkpoint moves a grown WAL into the database, after the callers were answered. SQLite's automatic
// checkpoint runs inside COMMIT, and does not report a failed write or fsync.
func (w *writer) checkpoint(ctx context.Context) {
	// Counting pages is much cheaper than measuring the WAL, since SQLite compiles a PRAGMA for each call.
	written, err := datadir.PagesWritten(w.conn)
	if err != nil {
		written = w.walRoom // measure it now
	}
	w.walRoom -= written
	if w.walRoom > 0 || !w.s.isWritable() {
		return
	}
	var busy, pages, moved int
	err = w.walSize.QueryRowContext(ctx).Scan(&busy, &pages, &moved)
	if err == nil {
		w.walRoom = w.checkpointAt - pages
	}
	if err == nil && pages >= w.checkpointAt && pages > moved {
		err = w.checkpointWAL.QueryRowContext(ctx).Scan(&busy, &pages, &moved)
	}
	if err == nil && pages >= restartAt*w.checkpointAt {
		err = w.restartWAL(ctx)
	}
	switch {
	case err != nil && fatal(err):
		w.s.fail(explain("checkpoint the WAL", err))
	case err != nil:
		w.s.opt.Log.Warn("WAL not moved into the database, will be retried", "err", err)
	}
}

// restartAt times checkpointAt is the size of the WAL from which on a checkpoint waits
// for readers: if one always begins before the last has ended, the WAL would only grow.
const restartAt = 16

func (w *writer) restartWAL(ctx context.Context) error {
	if time.Now().Before(w.restartNext) {
		return nil
	}
	w.restartNext = time.Now().Add(truncateInterval)
	var busy, pages, moved int
	_, err := w.conn.ExecContext(ctx, "PRAGMA busy_timeout = 100") // all writes wait meanwhile
	if err == nil {
		err = w.conn.QueryRowContext(ctx, "PRAGMA wal_checkpoint(RESTART)").Scan(&busy, &pages, &moved)
	}
	if _, berr := w.conn.ExecContext(ctx, "PRAGMA busy_timeout = 5000"); err == nil {
		err = berr
	}
	return err
}

// truncateWAL moves the WAL into the database and truncates the WAL, so that neither holds data
// overwritten by a purge. If a reader prevents the truncation, a commit a second later or Tidy
// retries.
func (w *writer) truncateWAL(ctx context.Context) {
	var busy, pages, moved int
	_, err := w.conn.ExecContext(ctx, "PRAGMA busy_timeout = 100") // all writes wait meanwhile
	if err == nil {
		err = w.conn.QueryRowContext(ctx, "PRAGMA wal_checkpoint(TRUNCATE)").Scan(&busy, &pages, &moved)
	}
	if _, berr := w.conn.ExecContext(ctx, "PRAGMA busy_timeout = 5000"); err == nil {
		err = berr
	}
	switch {
	case err != nil && fatal(err):
		w.s.fail(explain("truncate the WAL", err))
	case err != nil || busy != 0:
		w.truncateAfter = time.Now().Add(truncateInterval)
		w.s.opt.Log.Warn("WAL not truncated after a purge, will be retried", "busy", busy, "err", err)
	default:
		w.truncate = false
	}
}
