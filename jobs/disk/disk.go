// Package disk reads the state of a file system: its free space, how much of that a node keeps free,
// and the file metadata (Stamp) that shows whether a file has changed.
package disk

import (
	"io/fs"
	"syscall"
)

// LostAndFound is the directory that mkfs creates on a new volume, usually accessible only to root. A volume with
// nothing else counts as empty.
const LostAndFound = "lost+found"

// Space describes a file system, in bytes.
type Space struct {
	Free  int64 // available to unprivileged users
	Total int64
	// Inodes is 0 if the number of files has no limit.
	Inodes, FreeInodes uint64
}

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

// Reserve returns the bytes kept for results, checkpoints and SQLite's WAL: 2% of the file
// system, at most 256 MiB. A node with less free space refuses blobs; for jobs, see IsFull.
func (s Space) Reserve() int64 { return min(s.Total/50, 256<<20) }

// BackupHeadroom returns the bytes that a backup leaves free on the node's disk, so that the node still accepts jobs.
func (s Space) BackupHeadroom() int64 { return 2 * s.Reserve() }

// IsFull reports whether a node must refuse new jobs, given the reusable bytes inside its database file. Those may make
// up only half of the reserve, because the WAL cannot use them.
func (s Space) IsFull(reusable int64) bool {
	return s.Free+min(reusable, s.Reserve()/2) < s.Reserve()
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
