//go:build !linux

package disk

import (
	"errors"
	"os"
	"syscall"
)

// blockSize returns the unit of the block counts.
func blockSize(s *syscall.Statfs_t) int64 { return int64(s.Bsize) }

// Allocate is supported only on Linux.
func Allocate(*os.File, int64, int64) error { return errors.ErrUnsupported }
