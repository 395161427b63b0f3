package command

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// createUnnamed creates a file without a name in dir, or in os.TempDir if dir is "".
func createUnnamed(dir string) (*os.File, error) {
	if dir == "" {
		dir = os.TempDir()
	}
	file, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EISDIR) {
		return createAndUnlink(dir)
	}
	return file, err
}

// createInMemory is createUnnamed without a disk, unless the system forbids that.
func createInMemory(dir string) (*os.File, error) {
	fd, err := unix.MemfdCreate("input", unix.MFD_CLOEXEC)
	if err != nil {
		return createUnnamed(dir)
	}
	return os.NewFile(uintptr(fd), "input"), nil
}

// growPipe raises a pipe's buffer to MemoryBytes, within the user's limits.
func growPipe(pipe int) { _, _ = unix.FcntlInt(uintptr(pipe), unix.F_SETPIPE_SZ, MemoryBytes) }

// Link stores the output as the file name, which must be on the file system of Limits.TempDir.
// If Link fails, the caller can copy the output instead.
func (o *Output) Link(name string) error {
	if o.file == nil {
		return os.WriteFile(name, o.Bytes, 0o600)
	}
	if o.isNamed {
		return errors.ErrUnsupported
	}
	return unix.Linkat(unix.AT_FDCWD, fmt.Sprintf("/proc/self/fd/%d", o.file.Fd()), unix.AT_FDCWD, name, unix.AT_SYMLINK_FOLLOW)
}
