//go:build !linux

package exec

import "golang.org/x/sys/unix"

// isNoExec reports whether path is on a file system that is mounted noexec.
func isNoExec(path string) bool {
	var s unix.Statfs_t
	return unix.Statfs(path, &s) == nil && s.Flags&unix.MNT_NOEXEC != 0
}
