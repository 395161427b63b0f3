//go:build !linux

package disk

import "golang.org/x/sys/unix"

// BootID identifies the running kernel, or returns "".
func BootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid")
	return id
}

// BirthTime returns when a file was created, in Unix nanoseconds, or 0.
func BirthTime(name string) int64 {
	var s unix.Stat_t
	if unix.Stat(name, &s) != nil {
		return 0
	}
	return s.Btim.Nano()
}

// IsLocal reports whether dir is on a known local file system.
func IsLocal(dir string) bool {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return false
	}
	name := unix.ByteSliceToString(s.Fstypename[:])
	return name == "apfs" || name == "hfs"
}

// IsInMemory reports whether dir is on a tmpfs, which is detected only on Linux.
func IsInMemory(dir string) bool { return false }
