package content

import (
	"os"

	"golang.org/x/sys/unix"
)

// uncache frees the page cache of a file that was synced.
func uncache(file *os.File) {
	_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED) // it is advice
}
