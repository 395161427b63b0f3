package content

import (
	"os"

	"golang.org/x/sys/unix"
)

// uncache frees the page cache of a file that was synced.
func uncache(file *os.File) {
	_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED) // it is advice
}

// writeBehind waits for the writes of a file that were started before, and starts the others.
func writeBehind(file *os.File) error {
	err := unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
	if err == unix.EIO || err == unix.ENOSPC { // the sync at the end would not tell of it again
		return err
	}
	return nil
}
