package output

import (
	"cmp"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// minDirectBytes is the size from which direct I/O costs less than the page cache.
	minDirectBytes = 128 << 10
	// directAlignment is a multiple of the sector size of common disks.
	directAlignment = 4096
)

// writeDirect tries to write the start of b to an empty file without a copy into the page cache, and returns
// the number of bytes written. The caller writes the rest.
func writeDirect(f *os.File, b []byte) (int, error) {
	if len(b) < minDirectBytes {
		return 0, nil
	}
	// Other file systems may lose a feature. Btrfs, for example, does not compress direct writes.
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil || fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC {
		return 0, nil
	}
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT); err != nil {
		return 0, nil
	}
	n, err := f.Write(b[:len(b)&^(directAlignment-1)])
	if errors.Is(err, unix.EINVAL) { // the buffer or the disk has another alignment
		err = nil
	}
	_, restoreErr := unix.FcntlInt(f.Fd(), unix.F_SETFL, 0)
	return n, cmp.Or(err, restoreErr)
}
