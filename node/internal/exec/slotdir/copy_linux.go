package slotdir

import "golang.org/x/sys/unix"

// hasReliableTimes reports whether every write to a file updates its change time. A file system in
// memory misses writes through a shared mapping.
func hasReliableTimes(path string) bool {
	var s unix.Statfs_t
	return unix.Statfs(path, &s) == nil && uint32(s.Type) != unix.TMPFS_MAGIC && uint32(s.Type) != unix.RAMFS_MAGIC
}
