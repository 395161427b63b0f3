//go:build !linux

package output

import "golang.org/x/sys/unix"

const canSyncFileSystem = false

// syncFileSystem schedules all pending writes. This system cannot wait for one file system.
func syncFileSystem(string) error { return unix.Sync() }
