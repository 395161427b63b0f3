package disk

import "syscall"

// blockSize returns the unit of the block counts. On Linux f_bsize is only the preferred size
// of a transfer, which on FUSE and virtiofs can be far larger.
func blockSize(s *syscall.Statfs_t) int64 { return int64(s.Frsize) }
