package blobstore

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/space"
)

// diskFullRetryDelay is the retry delay when space runs out. Jobs that end free their files.
const diskFullRetryDelay = 10 * time.Second

// claim describes an upload that needs space.
type claim struct {
	purpose space.Purpose
	size    int64 // bytes reserved so far, counted in Files.reserved

	mayInline bool // see ReceiveInput
}

// Room returns the bytes left for outputs, and the limit on the total size of blobs.
func (f *Files) Room() (left, max int64, err error) {
	m, err := f.Measure()
	return m.Ladder().Left(space.Output, 0), m.Max(), err
}

// Measure measures the files and their file system. After an error, the Disk of the result is zero.
func (f *Files) Measure() (space.Files, error) {
	m, err := f.measureDisk()
	f.mu.Lock()
	defer f.mu.Unlock()
	m.Bytes = f.bytes + f.reserved
	return m, err
}

// measureDisk is Measure without Bytes, which needs f.mu.
func (f *Files) measureDisk() (space.Files, error) {
	m := space.Files{MaxBytes: f.opt.MaxBytes}
	d, err := f.opt.StatDisk(f.dir)
	if errors.Is(err, syscall.ENOENT) { // no blob was stored yet
		d, err = f.opt.StatDisk(filepath.Dir(f.dir))
	}
	if err != nil {
		return m, fmt.Errorf("read free disk space: %w", withoutPath(err))
	}

	m.Disk = d
	if f.opt.WALBytes != nil {
		m.WALBytes = f.opt.WALBytes()
	}
	return m, nil
}

// reserve adds n bytes to a claim, or returns a refusal.
func (f *Files) reserve(n int64, c *claim) error {
	m, err := f.measureDisk()
	if err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	m.Bytes = f.bytes + f.reserved
	if err := c.check(m, n); err != nil {
		return err
	}
	f.reserved += n
	c.size += n
	return nil
}

// check returns a refusal unless the files have room for n more bytes of c.
func (c *claim) check(m space.Files, n int64) error {
	l := m.Ladder()
	if n <= l.Left(c.purpose, c.size) {
		return nil
	}

	room, others := l.Stop[max(c.purpose, space.Output)], m.Bytes-c.size
	problem, help := "no room for this upload", "raise --max-content-bytes"
	limit := "inputs and outputs of all jobs may take " + formatSize(room)
	if m.IsDiskBound() || c.purpose == space.Replica {
		problem, help = "the disk has no room for this upload", "free some space"
	} else if m.MaxBytes == 0 { // the limit depends on the free space
		help = "free some space"
	}

	switch {
	case c.size+n > room:
		limit += ", which is less than its size"
	case c.purpose >= space.Output:
		limit += ", and take " + formatSize(others)
		help += ", or delete outputs"
	default:
		limit += fmt.Sprintf(", and take %s; new inputs stop at %s", formatSize(others), formatSize(l.Stop[c.purpose]))
		help += ", or delete outputs; completing a job frees only its input"
	}
	return jobs.Errorf(jobs.CodeDiskFull, "%s: %s; %s", problem, limit, help).Retry(diskFullRetryDelay)
}

// wrapDiskError returns a CodeDiskFull error if the disk is full, and otherwise a DiskError.
func wrapDiskError(operation string, err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return jobs.Errorf(jobs.CodeDiskFull, "the disk has no room for this upload: %v; free some space", withoutPath(err)).Retry(diskFullRetryDelay)
	}
	return DiskError{fmt.Errorf("%s: %w", operation, withoutPath(err))}
}

// formatSize formats a size in binary units, rounding down so that a limit is never overstated.
func formatSize(n int64) string {
	for _, unit := range []struct {
		size int64
		name string
	}{{1 << 30, "GiB"}, {1 << 20, "MiB"}, {1 << 10, "KiB"}} {
		switch {
		case n >= unit.size && n%unit.size == 0:
			return fmt.Sprintf("%d %s", n/unit.size, unit.name)
		case n >= 10*unit.size:
			return fmt.Sprintf("%d.%d %s", n/unit.size, n%unit.size*10/unit.size, unit.name)
		}
	}
	return fmt.Sprintf("%d bytes", n)
}
