package store

import (
	"context"
	"time"

	"workmanager/jobs/store/internal/datadir"
)

// walWriter checkpoints and truncates the WAL between transactions.
type walWriter struct {
	db         *writeConn
	grower     *fileGrower
	disk       *diskWatch
	opt        *Options
	isWritable func() bool
	fail       func(error)

	checkpointAt  int // WAL size in pages that triggers a checkpoint
	pagesLeft     int // pages that can be written before the WAL may reach checkpointAt
	nextRestartAt time.Time
	hasPurged     bool      // purged bytes may still be in the WAL
	truncateAfter time.Time // a reader holds the WAL, so no truncation before this time
}

// countPages returns the pages written since its last call, or 0 if that is unknown, and deducts them from pagesLeft.
// Counting pages is much cheaper than measuring the WAL, since SQLite compiles a PRAGMA for each call.
func (w *walWriter) countPages() int {
	written, err := datadir.PagesWritten(w.db.conn)
	if err != nil {
		w.pagesLeft = 0 // makes checkpoint measure the WAL
		return 0
	}
	w.pagesLeft -= written
	return written
}

// checkpoint moves a grown WAL into the database, after the writes have returned. SQLite's automatic
// checkpoint runs inside COMMIT, and does not report a failed write or fsync.
func (w *walWriter) checkpoint(ctx context.Context) {
	if w.pagesLeft > 0 || !w.isWritable() {
		return
	}

	pages, moved, err := w.db.walSize()
	if err == nil {
		w.pagesLeft = w.checkpointAt - pages
	}
	if err == nil && pages >= w.checkpointAt && pages > moved {
		err = w.passiveCheckpoint(ctx)
	}
	if err == nil && pages >= restartAt*w.checkpointAt {
		err = w.restart(ctx)
	}

	switch {
	case err != nil && isFatal(err):
		w.fail(translateError("checkpoint the WAL", err))
	case err != nil:
		w.opt.Log.Warn("WAL not moved into the database, will be retried", "err", err)
	}
}

// passiveCheckpoint moves the pages that no reader needs.
func (w *walWriter) passiveCheckpoint(ctx context.Context) error {
	if err := w.grower.growForCheckpoint(); err != nil {
		return err
	}
	var busy, pages, moved int
	return w.db.stmts.checkpointWAL.QueryRowContext(ctx).Scan(&busy, &pages, &moved)
}

// restartAt is the WAL size, as a multiple of checkpointAt, from which a checkpoint waits for readers. With
// constantly overlapping readers the WAL would otherwise grow without bound.
const restartAt = 16

// restart runs a RESTART checkpoint, after which the WAL is written from its beginning again. It tries at most once
// per truncateInterval.
func (w *walWriter) restart(ctx context.Context) error {
	if time.Now().Before(w.nextRestartAt) {
		return nil
	}
	w.nextRestartAt = time.Now().Add(truncateInterval)
	_, err := w.blockingCheckpoint(ctx, "RESTART")
	return err
}

// blockingCheckpoint runs a checkpoint in a mode that waits for readers, but waits only briefly.
func (w *walWriter) blockingCheckpoint(ctx context.Context, mode string) (busy int, err error) {
	if err := w.grower.growForCheckpoint(); err != nil {
		return 0, err
	}
	var pages, moved int
	err = w.db.withShortTimeout(ctx, func() error {
		return w.db.conn.QueryRowContext(ctx, "PRAGMA wal_checkpoint("+mode+")").Scan(&busy, &pages, &moved)
	})
	return busy, err
}

// truncateIfDue truncates a WAL that may hold purged data, or that takes too much of the disk's reserve.
func (w *walWriter) truncateIfDue(ctx context.Context) {
	if w.hasPurged || w.crowdsReserve() {
		w.truncateUnlessHeld(ctx)
	}
}

// freeAfterRollback returns the space by which a transaction that did not fit has extended the file and the WAL.
func (w *walWriter) freeAfterRollback(ctx context.Context) {
	if !w.isWritable() {
		return
	}
	if err := w.grower.undo(ctx); isFatal(err) { // after any other error, the next commit has the same effect
		w.fail(translateError("shorten the database", err))
	}
	w.truncateUnlessHeld(ctx)
}

// truncateUnlessHeld truncates the WAL, unless a try has failed within truncateInterval.
func (w *walWriter) truncateUnlessHeld(ctx context.Context) {
	if !time.Now().Before(w.truncateAfter) {
		w.truncate(ctx)
	}
}

// crowdsReserve reports whether the reserve is in use, and the WAL exceeds its part of it.
func (w *walWriter) crowdsReserve() bool {
	if w.grower.isRoomy() {
		return false
	}
	volume, err := w.disk.stat(w.disk.dir)
	return err == nil && w.disk.walBytes() > volume.MaxWAL()
}

// truncate moves the WAL into the database and truncates the WAL, so that neither holds data
// overwritten by a purge. If a reader prevents the truncation, it is retried by Tidy, or by the first
// commit after truncateInterval has passed. truncate reports whether a reader prevented it.
func (w *walWriter) truncate(ctx context.Context) (isHeld bool) {
	if !w.isWritable() {
		return false
	}
	busy, err := w.blockingCheckpoint(ctx, "TRUNCATE")
	w.disk.isWALHeld.Store(busy != 0)
	switch {
	case err != nil && isFatal(err):
		w.fail(translateError("truncate the WAL", err))
	case err != nil || busy != 0:
		w.truncateAfter = time.Now().Add(truncateInterval)
		if w.hasPurged {
			w.opt.Log.Warn("WAL not truncated after a purge, will be retried", "busy", busy, "err", err)
		}
	default:
		w.hasPurged = false
	}
	return busy != 0
}
