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

// retryFull is when a caller may try again: jobs end, and their files go.
const retryFull = 10 * time.Second

// room is how much more fits.
type room struct {
	left  int64
	max   int64 // for all files together
	short bool  // the disk itself has no more, not the limit
}

// Room returns how much more fits, and how much all files together may take.
func (f *Files) Room() (left, max int64, err error) {
	r, err := f.room(0, false)
	return r.left, r.max, err
}

// room returns how much fits beside what is kept and coming, and reserves n
// bytes of it if they fit. For copied see ReceiveCopy.
func (f *Files) room(n int64, copied bool) (room, error) {
	space, err := disk.Stat(f.dir)
	if errors.Is(err, syscall.ENOENT) { // there is no content yet
		space, err = disk.Stat(filepath.Dir(f.dir))
	}
	if err != nil {
		return room{}, fmt.Errorf("read the free space for contents: %w", bare(err))
	}
	free, reserve := space.Free, space.Reserve()

	f.mu.Lock()
	defer f.mu.Unlock()
	used := f.bytes + f.coming
	r := room{max: f.opt.MaxBytes}
	if r.max == 0 {
		r.max = (free + used) / 2
	}
	r.left = max(r.max-used, 0)
	if spare := max(free-reserve, 0); spare <= r.left || copied { // a higher limit would not help
		r.left, r.short = spare, true
	}
	if n <= r.left {
		f.coming += n
	}
	return r, nil
}

// reserve takes n bytes of the room for a partial file.
func (f *Files) reserve(n int64) error { return f.reserveFor(n, false) }

func (f *Files) reserveFor(n int64, copied bool) error {
	r, err := f.room(n, copied)
	if err != nil || n <= r.left {
		return err
	}
	return f.noRoom(r)
}

// noRoom returns the error for a content that does not fit.
func (f *Files) noRoom(r room) error {
	if r.short {
		return jobs.Errorf(jobs.CodeDiskFull, "the disk has no room for this content: %s are left; free some space", words(r.left)).Retry(retryFull)
	}
	help := "raise --max-content-bytes"
	if f.opt.MaxBytes == 0 { // it follows the disk
		help = "free some space"
	}
	return jobs.Errorf(jobs.CodeDiskFull, "there is no room for this content: inputs and outputs of all jobs may take %s, and %s are left; %s, or wait until jobs have ended",
		words(r.max), words(r.left), help).Retry(retryFull)
}

// explain returns the error for the caller if err means that the disk is full.
func explain(doing string, err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return jobs.Errorf(jobs.CodeDiskFull, "the disk has no room for this content: %v; free some space", bare(err)).Retry(retryFull)
	}
	return fmt.Errorf("%s: %w", doing, bare(err))
}

// words returns a size as people write it, and never rounds a limit up.
func words(n int64) string {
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
