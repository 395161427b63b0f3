package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

const (
	// roomyBytes is the free space above which the file grows only before a checkpoint. It holds the largest
	// transaction twice.
	roomyBytes = 512 << 20
	// lockPageBytes bounds the page that SQLite reserves for file locks, and never writes.
	lockPageBytes = 64 << 10
	// growthStep is the most that one system call adds. A WAL that a reader holds may add gigabytes.
	growthStep = 1 << 20
)

// errGrowth wraps the fatal errors of a fileGrower.
var errGrowth = errors.New("cannot extend the database file")

// fileGrower extends the database file with zeros for the pages that only the WAL has. A checkpoint then needs no free
// space, so the WAL can be emptied even on a full disk. SQLite ignores what lies beyond its last page.
//
// Counting the bytes instead would not protect them from backups and other files. Nor would blocks beyond the end
// of the file, since each complete checkpoint truncates the file.
type fileGrower struct {
	db         *writeConn
	disk       *diskWatch
	checkOwner func() error
	allocate   func(f *os.File, offset, n int64) error // disk.Allocate

	file       *os.File // opened with O_APPEND; closing it would drop SQLite's POSIX locks
	pageBytes  int64
	roomyUntil time.Time
}

// extent describes the committed database, in bytes.
type extent struct {
	size  int64
	inWAL int64 // the most that the file may lack
}

// isRoomy reports whether a commit can leave the growth to the next checkpoint.
func (g *fileGrower) isRoomy() bool {
	now := time.Now()
	if now.Before(g.roomyUntil) {
		return true
	}
	if volume, err := g.disk.stat(g.disk.dir); err == nil && volume.Free < roomyBytes {
		return false
	}
	g.roomyUntil = now.Add(diskReadInterval)
	return true
}

// size returns the size of the database, including the open transaction.
func (g *fileGrower) size() (int64, error) {
	var pages int64
	err := g.db.scan(&pages, "PRAGMA page_count")
	return pages * g.pageBytes, err
}

// measure must be called between transactions.
func (g *fileGrower) measure() (extent, error) {
	size, err := g.size()
	if err != nil {
		return extent{}, err
	}
	frames, _, err := g.db.walSize()
	return extent{size: size, inWAL: int64(frames)*g.pageBytes + lockPageBytes}, err
}

// growForCheckpoint must precede every checkpoint. One that a reader limits would otherwise leave holes in the file,
// which a later one needs space to fill.
func (g *fileGrower) growForCheckpoint() error {
	committed, err := g.measure()
	if err != nil {
		return err
	}
	have, err := g.fileBytes(committed)
	if err != nil {
		return err
	}
	return g.extend(have, committed.size)
}

// growForCommit makes room for the pages that the open transaction adds, or returns errDiskFull.
func (g *fileGrower) growForCommit(committed extent, hasNewJobs bool) error {
	size, err := g.size()
	if err != nil || size <= committed.size { // a commit that adds no page may free space, so it is always tried
		return err
	}
	have, err := g.fileBytes(committed)
	if err != nil || have >= size {
		return err
	}

	if volume, err := g.disk.stat(g.disk.dir); err == nil {
		keep := max(volume.KeepFree(hasNewJobs), size-committed.size) // the new pages pass through the WAL
		if volume.Free+g.disk.walBytes()-(size-have) < keep {
			return errDiskFull
		}
	}
	return g.extend(have, size)
}

// undo makes the next checkpoint return the space that a failed transaction has added. SQLite shortens the file only
// if the WAL has a page, so undo rewrites the first.
func (g *fileGrower) undo(ctx context.Context) error {
	committed, err := g.measure()
	if err != nil {
		return err
	}
	have, err := g.fileBytes(committed)
	if err != nil || have <= committed.size {
		return err
	}

	var version int
	if err := g.db.scan(&version, "PRAGMA user_version"); err != nil {
		return err
	}
	_, err = g.db.conn.ExecContext(ctx, fmt.Sprint("PRAGMA user_version = ", version))
	return err
}

// fileBytes returns the size of the file. It makes the test of SQLite's checkpoint for a truncated file, which would
// pass once the file is extended.
func (g *fileGrower) fileBytes(committed extent) (int64, error) {
	info, err := g.file.Stat()
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errGrowth, err)
	}
	if least := committed.size - committed.inWAL; info.Size() < least {
		return 0, fmt.Errorf("%w: it is damaged, with %d of at least %d bytes", errGrowth, info.Size(), least)
	}
	return info.Size(), nil
}

// extend needs no fsync: the checkpoint syncs the file, and what a crash loses is added again.
//
// It prefers allocating to writing. Written zeros would make btrfs need the space twice, since it does not overwrite in
// place, and would make XFS reserve far more.
func (g *fileGrower) extend(from, to int64) error {
	for ; from < to; from += growthStep {
		if err := g.checkOwner(); err != nil {
			return err
		}

		n := min(to-from, growthStep)
		err := g.allocate(g.file, from, n)
		if err != nil && !isNoSpace(err) { // file systems and sandboxes refuse it with various errors
			_, err = g.file.Write(make([]byte, n))
		}
		if isNoSpace(err) {
			return errDiskFull
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errGrowth, err)
		}
	}
	return nil
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
