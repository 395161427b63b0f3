package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/disk"
	"workmanager/jobs/durable"
)

// diskEvery is how long a reading of the disk is reused.
const diskEvery = 200 * time.Millisecond

// Disk is the space that the store uses and the space that is left.
type Disk struct {
	StoreBytes, WALBytes, FreeBytes int64
	// Full is why new jobs are rejected, nil if they are not.
	Full error
	// Short means that the disk itself has no room, not that the limit is reached.
	Short bool
}

// diskWatch reads the disk usage at most once in diskEvery.
type diskWatch struct {
	dir   string
	limit int64        // Limits.StoreBytes
	spare func() int64 // free bytes inside the database file

	mu   sync.Mutex // guards the rest
	at   time.Time
	last Disk
}

// usage returns the disk usage.
func (d *diskWatch) usage() Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); now.Sub(d.at) >= diskEvery || now.Before(d.at) {
		d.at, d.last = now, d.read()
	}
	return d.last
}

func (d *diskWatch) read() Disk {
	k := Disk{StoreBytes: size(d.dir, fileName), WALBytes: size(d.dir, fileName+"-wal")}
	space, err := disk.Stat(d.dir)
	if err != nil {
		return k // no reason to reject jobs: a write will fail if there is no room
	}
	k.FreeBytes = space.Free
	reserve := space.Reserve()
	switch {
	case k.FreeBytes < reserve:
		k.Short = true
		k.Full = jobs.Errorf(jobs.CodeDiskFull, "the disk is full: %d MiB are free and %d MiB are kept for results; free some space, reads go on meanwhile",
			k.FreeBytes>>20, (reserve+1<<20-1)>>20).Retry(retryFull)
	case d.limit > 0 && k.StoreBytes+k.WALBytes > d.limit && k.StoreBytes+k.WALBytes-d.spare() > d.limit:
		k.Full = jobs.Errorf(jobs.CodeDiskFull, "the database has reached its limit: it takes %d bytes, the limit is %d; raise --max-store-bytes, or wait for retention",
			k.StoreBytes+k.WALBytes, d.limit).Retry(retryFull)
	}
	return k
}

// size returns a file's size by its name; opening it would endanger SQLite's locks.
func size(dir, name string) int64 {
	st, err := os.Stat(filepath.Join(dir, name))
	if err != nil {
		return 0
	}
	return st.Size()
}

// Disk returns the space that the store uses and the space that is left. It may be 0.2 s old.
func (s *Store) Disk() Disk { return s.disk.usage() }

// spare returns the free bytes inside the database file: retention leaves room
// in the file, which does not shrink.
func (s *Store) spare() int64 {
	var n int64
	if err := s.read.QueryRow("SELECT f.freelist_count * p.page_size FROM pragma_freelist_count AS f, pragma_page_size AS p").Scan(&n); err != nil {
		return 0 // the limit then applies a little early
	}
	return n
}

// lockDir locks the directory for this process until the file is closed.
func lockDir(dir string, owner Owner) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockName), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	err = durable.TryLock(f, durable.Exclusive)
	if err != nil && !errors.Is(err, durable.ErrLocked) && owner != nil {
		err = owner.Lock()
	}
	if err != nil {
		defer f.Close()
		if errors.Is(err, durable.ErrLocked) {
			var pid [20]byte
			n, _ := f.ReadAt(pid[:], 0) // only for the message
			return nil, fmt.Errorf("%w: %s is held by process %s: stop that node, or give another --data-dir", ErrInUse, dir, pid[:n])
		}
		return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
	}
	if err := f.Truncate(0); err == nil {
		_, _ = fmt.Fprintf(f, "%d", os.Getpid()) // only for the message above
	}
	return f, nil
}
