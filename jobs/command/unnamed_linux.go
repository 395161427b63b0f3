package command

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// unnamed makes a file without a name, below dir or where the system has such files.
func unnamed(dir string) (*os.File, error) {
	if dir == "" {
		dir = os.TempDir()
	}
	file, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EISDIR) {
		return unnamedByHand(dir)
	}
	return file, err
}

// widen lets a pipe hold MemoryBytes, if this user may have such pipes.
func widen(pipe int) { _, _ = unix.FcntlInt(uintptr(pipe), unix.F_SETPIPE_SZ, MemoryBytes) } // else it stays as it is

// Link makes the output a file of that name, in the file system of the folder that was given
// for it. It fails where that cannot be done.
func (o *Output) Link(name string) error {
	if o.file == nil {
		return os.WriteFile(name, o.Bytes, 0o600)
	}
	if o.isNamed {
		return errors.ErrUnsupported
	}
	return unix.Linkat(unix.AT_FDCWD, fmt.Sprintf("/proc/self/fd/%d", o.file.Fd()), unix.AT_FDCWD, name, unix.AT_SYMLINK_FOLLOW)
}
