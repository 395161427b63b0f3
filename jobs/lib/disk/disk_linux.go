package disk

import (
	"os"
	"syscall"
)

// blockSize returns the unit of the block counts. On Linux f_bsize is only the preferred size
// of a transfer, which on FUSE and virtiofs can be far larger.
func blockSize(s *syscall.Statfs_t) int64 { return int64(s.Frsize) }

// Allocate reserves n bytes of f from offset on, and extends f if it is shorter. It changes no data.
func Allocate(f *os.File, offset, n int64) error {
	for {
		if err := syscall.Fallocate(int(f.Fd()), 0, offset, n); err != syscall.EINTR {
			return os.NewSyscallError("fallocate", err)
		}
	}
}
