// Package disk reads the state of a file system: its free space,
// and the file metadata (Stamp) that shows whether a file has changed.
package disk

import (
	"io/fs"
	"syscall"

	"workmanager/jobs/space"
)

// LostAndFound is the directory that mkfs creates on a new volume, usually accessible only to root. A volume with
// nothing else counts as empty.
const LostAndFound = "lost+found"

// Space describes a file system, in bytes.
type Space = space.Disk

// Stat returns the space of the file system that holds path.
func Stat(path string) (Space, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(path, &s); err != nil {
		return Space{}, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	return spaceOf(&s), nil
}

func spaceOf(s *syscall.Statfs_t) Space {
	return Space{Free: int64(s.Bavail) * blockSize(s), Total: int64(s.Blocks) * blockSize(s), Inodes: s.Files, FreeInodes: s.Ffree}
}

// Same reports whether two paths share the same free space.
func Same(a, b string) bool {
	var sa, sb syscall.Stat_t
	if syscall.Stat(a, &sa) == nil && syscall.Stat(b, &sb) == nil && sa.Dev == sb.Dev {
		return true
	}
	// Btrfs subvolumes have different device numbers, but report the same space.
	x, errA := Stat(a)
	y, errB := Stat(b)
	return errA == nil && errB == nil && x == y
}
