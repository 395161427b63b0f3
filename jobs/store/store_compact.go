package store

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
)

const (
	// minCompactGain is the least free space for which the file is rewritten.
	minCompactGain = 256 << 10
	// maxCompactBytes bounds the data that Compact copies, through memory, while all writes wait.
	maxCompactBytes = 128 << 20
	// maxSpareBytes bounds the free pages that are kept for new rows.
	maxSpareBytes = 64 << 20
	// maxReleaseTime and maxReleaseWALBytes bound a call of ReleasePages.
	maxReleaseTime     = 5 * time.Second
	maxReleaseWALBytes = 8 << 20
	// maxSearchedPages bounds the entries of the free list that one transaction searches.
	maxSearchedPages = 1 << 20

	releasablePagesSQL = `SELECT iif(auto_vacuum, freelist_count, 0) FROM pragma_freelist_count, pragma_auto_vacuum`
)

// Compact rewrites the database if at least a third of the pages are free, and the rest is small and fits on the disk.
// It also converts a file of 0.9.0 or earlier, on which ReleasePages has no effect.
func (s *core) Compact(ctx context.Context) error {
	u := s.Usage()
	used := u.Used + u.Inline
	fits := u.Space.Total == 0 || used < u.Space.Free+s.disk.walBytes() // the copy passes through the WAL
	if u.Reusable < max(minCompactGain, used/2) || used > maxCompactBytes || !fits {
		return s.Err()
	}

	s.scrubbing.Lock() // pages must not move during a scan
	defer s.scrubbing.Unlock()
	s.lockWriter()
	defer s.unlockWriter()

	s.w.wal.truncate(ctx)
	if !s.isWritable() || s.location.check() != nil {
		return s.Err()
	}

	_, err := s.w.db.conn.ExecContext(ctx, "PRAGMA auto_vacuum = INCREMENTAL; VACUUM")
	if err != nil && isFatal(err) {
		s.fail(translateError("compact the database", err))
	}
	s.w.wal.truncate(ctx)
	return cmp.Or(s.Err(), translateError("compact the database", err))
}

// Reclaim returns unused space to a file system that needs it. New rows reuse the database's free pages, but blobs and
// backups cannot.
func (s *core) Reclaim(ctx context.Context) error {
	isWALTooLarge := s.disk.limit > 0 && s.disk.walBytes() > s.disk.limit/2
	if s.Disk().Full != nil || isWALTooLarge {
		s.truncateWAL(ctx)
	}
	if err := s.ReleasePages(ctx); err != nil {
		return err
	}
	if u := s.Usage(); u.Space.Total > 0 && u.Reusable > u.Space.Free {
		return s.Compact(ctx)
	}
	return s.Err()
}

// ReleasePages shortens a file that has many free pages, and leaves the writer to others for half of the time. SQLite
// searches the free list for each page, so a mass deletion must call it between batches, while the list is short.
func (s *core) ReleasePages(ctx context.Context) error {
	u := s.Usage()
	if u.Reusable < max(minCompactGain, min(u.Space.Free/16, maxSpareBytes)) {
		return nil
	}

	var free int
	if err := s.read.QueryRowContext(ctx, releasablePagesSQL).Scan(&free); err != nil || free == 0 {
		return s.readError("count free pages", err)
	}

	maxWAL := min((u.Space.Free+s.disk.walBytes())/4, maxReleaseWALBytes)
	maxPages := BackgroundRows
	for start := time.Now(); free > 0 && time.Since(start) < maxReleaseTime; {
		if s.disk.walBytes() > maxWAL {
			s.truncateWAL(ctx)
			if s.disk.walBytes() > maxWAL {
				return s.Err() // a backup holds the WAL, so moving pages would only take more space
			}
		}

		pages := min(max(maxSearchedPages/free, 1), maxPages)
		took, err := s.vacuumPages(ctx, pages)
		if jobs.CodeOf(err) == jobs.CodeDiskFull && pages > 1 {
			maxPages = pages / 2
			continue
		}
		if err != nil {
			return err
		}

		if err := ctxtime.Sleep(ctx, took); err != nil {
			return err
		}
		free -= pages
	}

	s.truncateWAL(ctx) // the file shrinks only at a checkpoint
	return s.Err()
}

// vacuumPages moves the last n pages into free ones, and returns how long that occupied the writer.
func (s *core) vacuumPages(ctx context.Context, n int) (time.Duration, error) {
	s.scrubbing.Lock() // pages must not move during a scan
	defer s.scrubbing.Unlock()
	var began time.Time
	err := s.write(ctx, n, func(w *writer) error {
		began = time.Now()
		_, err := w.db.conn.ExecContext(context.WithoutCancel(ctx), fmt.Sprintf("PRAGMA incremental_vacuum(%d)", n))
		return err
	})
	return time.Since(began), err
}

// truncateWAL tries to truncate the WAL, and reports whether a reader prevented that.
func (s *core) truncateWAL(ctx context.Context) (isHeld bool) {
	s.lockWriter()
	defer s.unlockWriter()
	return s.w.wal.truncate(ctx)
}
