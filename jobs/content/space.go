package content

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/disk"
	"workmanager/jobs/purpose"
)

// diskFullRetryDelay is the retry delay when space runs out. Jobs that end free their files.
const diskFullRetryDelay = 10 * time.Second

// availableSpace is the space left for blobs, the files that hold job inputs and outputs.
type availableSpace struct {
	left        int64
	max         int64 // limit on the total size
	isDiskBound bool  // the field left is limited by the free disk space, not by the field max

	whole  int64 // the total size at which outputs are refused: the field max, or less if isDiskBound
	others int64 // bytes of the stored blobs and of the other uploads
}

// claim describes an upload that needs space. The zero claim may use all of it.
type claim struct {
	purpose    purpose.Purpose
	isFromPeer bool  // the blob comes from the peer and is exempt from MaxBytes
	size       int64 // bytes reserved so far, counted in Files.reserved
}

// Room returns the bytes left for outputs, and the limit on the total size of blobs.
func (f *Files) Room() (left, max int64, err error) {
	r, err := f.availableSpace(0, claim{})
	return r.left, r.max, err
}

// RoomOn is Room for a result of Space.
func (f *Files) RoomOn(space disk.Space) (left, max int64) {
	r := f.availableOn(space, 0, claim{})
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

// availableSpace returns the space left for c after stored blobs, partial uploads and the margin of its purpose.
// It reserves n bytes if possible.
func (f *Files) availableSpace(n int64, c claim) (availableSpace, error) {
	space, err := f.Space()
	if err != nil {
		return availableSpace{}, fmt.Errorf("read free disk space: %w", withoutPath(err))
	}
	return f.availableOn(space, n, c), nil
}

func (f *Files) availableOn(space disk.Space, n int64, c claim) availableSpace {
	free, reserve := space.Free, space.Reserve() // reserve is kept free for the database; f.reserved counts partial uploads
	var wal int64
	if f.opt.WALBytes != nil {
		wal = f.opt.WALBytes()
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	used := f.bytes + f.reserved
	r := availableSpace{max: f.opt.MaxBytes, others: used - c.size}
	if r.max == 0 {
		r.max = (free + wal + used) / 2
	}
	r.left = max(r.max-used, 0)
	if spare := max(free-reserve, 0); spare <= r.left || c.isFromPeer { // the disk is the constraint, so raising MaxBytes would not help
		r.left, r.isDiskBound = spare, true
	}

	r.whole = r.max
	if r.isDiskBound {
		r.whole = used + r.left
	}
	r.left = max(c.purpose.Limit(r.whole, r.others)-used, 0)

	if n <= r.left {
		f.reserved += n
	}
	return r
}

// reserve adds n bytes to a claim, or returns a refusal.
func (f *Files) reserve(n int64, c *claim) error {
	r, err := f.availableSpace(n, *c)
	if err != nil {
		return err
	}
	if n > r.left {
		return f.noSpaceError(r, c.purpose, c.size+n)
	}
	c.size += n
	return nil
}

// noSpaceError returns the refusal of an upload of at least size bytes.
func (f *Files) noSpaceError(r availableSpace, p purpose.Purpose, size int64) error {
	problem := "no room for this upload"
	if r.isDiskBound {
		problem = "the disk has no room for this upload"
	}
	limit := "inputs and outputs of all jobs may take " + formatSize(r.whole)
	help := "raise --max-content-bytes"
	if r.isDiskBound || f.opt.MaxBytes == 0 { // the limit depends on the free space
		help = "free some space"
	}

	switch {
	case size > r.whole:
		limit += ", which is less than its size"
	case p == purpose.Output:
		limit += ", and take " + formatSize(r.others)
		help += ", or delete outputs"
	default:
		limit += fmt.Sprintf(", and take %s; new inputs stop at %s", formatSize(r.others), formatSize(p.Limit(r.whole, r.others)))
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
