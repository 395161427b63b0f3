package store

import (
	"cmp"
	"context"
)

const (
	// minCompactGain is the least free space for which the file is rewritten.
	minCompactGain = 256 << 10
	// maxCompactBytes bounds the data that Compact copies, through memory, while all writes wait.
	maxCompactBytes = 128 << 20
)

// Compact rewrites the database if at least a third of the pages are free, and the rest is small and fits on the disk.
func (s *core) Compact(ctx context.Context) error {
	u := s.Usage()
	fits := u.Space.Total == 0 || u.Used < u.Space.Free+s.disk.walBytes() // the copy passes through the WAL
	if u.Reusable < max(minCompactGain, u.Used/2) || u.Used > maxCompactBytes || !fits {
		return s.Err()
	}
	s.scrubbing.Lock() // pages must not move during a scan
	defer s.scrubbing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.w.wal.truncate(ctx)
	if !s.isWritable() || s.location.check() != nil {
		return s.Err()
	}
	_, err := s.w.db.conn.ExecContext(ctx, "VACUUM")
	if err != nil && isFatal(err) {
		s.fail(translateError("compact the database", err))
	}
	s.w.wal.truncate(ctx)
	return cmp.Or(s.Err(), translateError("compact the database", err))
}

// Reclaim returns unused space to a file system that needs it. New rows reuse the database's free pages, but blobs and
// backups cannot.
func (s *core) Reclaim(ctx context.Context) error {
	u := s.Usage()
	isWALTooLarge := s.disk.limit > 0 && s.disk.walBytes() > s.disk.limit/2
	if s.Disk().Short || isWALTooLarge {
		s.truncateWAL(ctx)
	}
	if u.Space.Total > 0 && u.Reusable > u.Space.Free {
		return s.Compact(ctx)
	}
	return s.Err()
}

func (s *core) truncateWAL(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.w.wal.truncate(ctx)
}
