package content

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/disk"
)

// diskFullRetryDelay is the retry delay when space runs out. Jobs that end free their files.
const diskFullRetryDelay = 10 * time.Second

// availableSpace is the space left for blobs, the files that hold job inputs and outputs.
type availableSpace struct {
	left        int64
	max         int64 // limit on the total size
	isDiskBound bool  // the field left is limited by the free disk space, not by the field max
}

// Room returns the bytes left for blobs, and the limit on their total size.
func (f *Files) Room() (left, max int64, err error) {
	r, err := f.availableSpace(0, false)
	return r.left, r.max, err
}

// RoomOn is Room for a result of Space.
func (f *Files) RoomOn(space disk.Space) (left, max int64) {
	r := f.availableOn(space, 0, false)
	return r.left, r.max
}

// Space measures the file system that holds the blobs.
func (f *Files) Space() (disk.Space, error) {
	space, err := f.opt.StatDisk(f.dir)
	if errors.Is(err, syscall.ENOENT) { // no blob was stored yet
		return f.opt.StatDisk(filepath.Dir(f.dir))
	}
	return space, err
}

// availableSpace returns the space left after stored blobs and partial uploads, and reserves n bytes if
// possible. isFromPeer means that the blob is a replica, which is exempt from MaxBytes.
func (f *Files) availableSpace(n int64, isFromPeer bool) (availableSpace, error) {
	space, err := f.Space()
	if err != nil {
		return availableSpace{}, fmt.Errorf("read free disk space: %w", withoutPath(err))
	}
	return f.availableOn(space, n, isFromPeer), nil
}

func (f *Files) availableOn(space disk.Space, n int64, isFromPeer bool) availableSpace {
	free, reserve := space.Free, space.Reserve() // reserve is kept free for the database; f.reserved counts partial uploads

	f.mu.Lock()
	defer f.mu.Unlock()
	used := f.bytes + f.reserved
	r := availableSpace{max: f.opt.MaxBytes}
	if r.max == 0 {
		r.max = (free + used) / 2
	}
	r.left = max(r.max-used, 0)
	if spare := max(free-reserve, 0); spare <= r.left || isFromPeer { // the disk is the constraint, so raising MaxBytes would not help
		r.left, r.isDiskBound = spare, true
	}
	if n <= r.left {
		f.reserved += n
	}
	return r
}

func (f *Files) reserve(n int64) error { return f.reserveFor(n, false) }

func (f *Files) reserveFor(n int64, isFromPeer bool) error {
	r, err := f.availableSpace(n, isFromPeer)
	if err != nil || n <= r.left {
		return err
	}
	return f.noSpaceError(r)
}

func (f *Files) noSpaceError(r availableSpace) error {
	if r.isDiskBound {
		return jobs.Errorf(jobs.CodeDiskFull, "the disk has no room for this upload: %s left; free some space", formatSize(r.left)).Retry(diskFullRetryDelay)
	}
	help := "raise --max-content-bytes"
	if f.opt.MaxBytes == 0 { // the limit depends on the free space
		help = "free some space"
	}
	return jobs.Errorf(jobs.CodeDiskFull, "no room for this upload: inputs and outputs of all jobs may take %s, with %s left; %s, or wait until jobs have ended",
		formatSize(r.max), formatSize(r.left), help).Retry(diskFullRetryDelay)
}

// wrapDiskError returns a CodeDiskFull error if the disk is full, and otherwise wraps err.
func wrapDiskError(operation string, err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return jobs.Errorf(jobs.CodeDiskFull, "the disk has no room for this upload: %v; free some space", withoutPath(err)).Retry(diskFullRetryDelay)
	}
	return fmt.Errorf("%s: %w", operation, withoutPath(err))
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
