package blobstore

import (
	"os"

	"golang.org/x/sys/unix"
)

// evictCache drops a synced file from the page cache.
func evictCache(file *os.File) {
	_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED) // advisory
}

// writeBehind waits for the file's previous writeback, and starts writeback of the remaining pages.
func writeBehind(file *os.File) error {
	err := unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
	if err == unix.EIO || err == unix.ENOSPC { // the final fsync would not report these again
		return err
	}
	return nil
}
