package store

import (
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/space"
	"workmanager/jobs/store/internal/datadir"
)

const (
	// diskReadInterval is how long the measured disk usage is cached. Clients could fill lowDiskBytes in that time, so
	// with less free space it is cached for lowDiskReadInterval.
	diskReadInterval    = 200 * time.Millisecond
	lowDiskReadInterval = 5 * time.Millisecond
	lowDiskBytes        = 32 << 20
	// usualWALBytes is about the size at which the WAL is moved into the database.
	usualWALBytes = 4 << 20
)

// Disk is the space that the store uses and the space that is left.
type Disk struct {
	StoreBytes, WALBytes, FreeBytes int64
	Ladder                          space.Ladder // zero if the disk cannot be measured
	// Full is why new jobs are rejected, nil if they are not.
	Full error
	// IsAtLimit means that Full is caused by Limits.StoreBytes, and not by the disk or a reader.
	IsAtLimit bool
	// NoOutputs is why even outputs that fit in their rows are rejected, nil if they are not.
	NoOutputs error
	// Short means that the peer's rows are rejected too. Without them the two nodes cannot agree to delete anything.
	Short bool
	// IsWALHeld means that the store is full while a reader, such as a backup, keeps a large WAL from being emptied.
	// Deleting jobs then frees nothing.
	IsWALHeld bool
}

var errNoRoomForOutputs = jobs.Errorf(jobs.CodeDiskFull,
	"the disk is full, and so is the room that it keeps for outputs; free some space, delete outputs (DELETE /v1/jobs/ID/output), or purge jobs").Retry(fullRetryAfter)

// diskWatch caches the disk usage.
type diskWatch struct {
	dir       string
	limit     int64 // Limits.StoreBytes
	stat      func(dir string) (disk.Space, error)
	usedBytes func() int64 // Usage.Used plus Usage.Inline

	isWALHeld   atomic.Bool  // a reader prevented the latest truncation
	inlineBytes atomic.Int64 // see Usage.Inline

	mu   sync.Mutex // guards the rest
	at   time.Time
	last Disk
	// walPeak is the largest size of the WAL so far, up to usualWALBytes.
	walPeak int64
}

func (d *diskWatch) usage() Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	interval := diskReadInterval
	if d.last.FreeBytes < lowDiskBytes {
		interval = lowDiskReadInterval
	}
	if now := time.Now(); now.Sub(d.at) >= interval || now.Before(d.at) {
		d.at, d.last = now, d.read()
	}
	return d.last
}

func (d *diskWatch) read() Disk {
	k := Disk{StoreBytes: datadir.FileSize(d.dir, datadir.Database), WALBytes: d.walBytes()}
	fs, err := d.stat(d.dir)
	if err != nil {
		return k // keep accepting jobs; if the disk is full, the write itself fails
	}
	k.FreeBytes = fs.Free

	// A truncated WAL grows again, so new jobs must not take its space.
	d.walPeak = min(max(d.walPeak, k.WALBytes), usualWALBytes)
	walGrowth := max(d.walPeak-k.WALBytes, 0)

	rowBytes := k.StoreBytes - d.inlineBytes.Load()
	database := fs.DatabaseLadder(rowBytes, d.limit, k.WALBytes)
	k.Ladder = fs.Ladder(0, walGrowth)
	if !database.Refuses(space.NewJob) && !k.Ladder.Refuses(space.NewJob) {
		return k // saves the query
	}

	reusable := max(k.StoreBytes-d.usedBytes(), 0)
	database.Used -= reusable
	k.Ladder = fs.Ladder(reusable, walGrowth)
	k.Short = k.Ladder.Refuses(space.Replica)
	if k.Ladder.Refuses(space.Output) {
		k.NoOutputs = errNoRoomForOutputs
	}

	switch {
	case k.Ladder.Refuses(space.NewJob):
		k.Full = jobs.Errorf(jobs.CodeDiskFull, "the disk is full: %d MiB are free and %d MiB are kept for results; free some space; reads still work",
			fs.Free>>20, (fs.Reserve()+walGrowth+1<<20-1)>>20).Retry(fullRetryAfter)
	case database.Refuses(space.NewJob):
		k.IsAtLimit = true
		k.Full = jobs.Errorf(jobs.CodeDiskFull, "the database has reached its limit: it takes %d bytes, the limit is %d; raise --max-store-bytes, purge jobs, or shorten --retention",
			rowBytes+k.WALBytes, d.limit).Retry(fullRetryAfter)
	}

	k.IsWALHeld = k.Full != nil && k.WALBytes > usualWALBytes && d.isWALHeld.Load()
	if k.IsWALHeld {
		k.IsAtLimit = false
		k.Full = jobs.Errorf(jobs.CodeDiskFull, "the disk is full, or the database has reached its limit: a backup or another reader holds %d MiB of the WAL; wait until it ends, or stop it",
			k.WALBytes>>20).Retry(fullRetryAfter)
		if k.NoOutputs != nil {
			k.NoOutputs = k.Full
		}
	}
	return k
}

func (d *diskWatch) walBytes() int64 { return datadir.FileSize(d.dir, datadir.Database+"-wal") }

// Disk returns the space that the store uses and the space that is left. It may be 0.2 s old.
func (s *core) Disk() Disk { return s.disk.usage() }

// Usage compares the contents of the database with the room for them. All sizes are in bytes.
type Usage struct {
	Space disk.Space // zero if unknown
	// Used is the size of the pages that hold data, except for Inline, the pages of medium inputs, which count as files.
	// Reusable is the rest of the file, which deleting jobs does not shrink.
	Used, Inline, Reusable int64
	// Share is the size beyond which the history yields to new jobs.
	Share int64
}

// Usage measures the database and its file system.
func (s *core) Usage() Usage {
	used := s.usedBytes()
	u := Usage{Inline: min(s.disk.inlineBytes.Load(), used)}
	u.Used = used - u.Inline
	u.Reusable = max(datadir.FileSize(s.dir, datadir.Database)-used, 0)
	if fs, err := s.disk.stat(s.dir); err == nil {
		u.Space = fs
	}
	u.Share = u.Space.DatabaseLadder(u.Used, s.disk.limit, s.disk.walBytes()).DeleteEarly
	return u
}

const usedBytesSQL = `
SELECT (c.page_count - f.freelist_count) * p.page_size FROM pragma_page_count AS c, pragma_freelist_count AS f, pragma_page_size AS p`

func (s *core) usedBytes() int64 {
	var n int64
	if err := s.read.QueryRow(usedBytesSQL).Scan(&n); err != nil {
		return datadir.FileSize(s.dir, datadir.Database) // free pages then count as used, so the limits are reached early
	}
	return n
}
