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
func widen(pipe *os.File) {
	conn, err := pipe.SyscallConn()
	if err != nil {
		return
	}
	_ = conn.Control(func(fd uintptr) { _, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, MemoryBytes) }) // else it stays as it is
}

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

// Pipe is os.Pipe with half the system calls: its ends block a thread, but for the one to read
// from if that is to be polled.
func Pipe(polled bool) (read, write *os.File, err error) {
	var fds [2]int
	if err := unix.Pipe2(fds[:], unix.O_CLOEXEC); err != nil {
		return nil, nil, os.NewSyscallError("pipe2", err)
	}
	if polled {
		_, _ = unix.FcntlInt(uintptr(fds[0]), unix.F_SETFL, unix.O_NONBLOCK) // else a read takes a thread
	}
	return os.NewFile(uintptr(fds[0]), "|0"), os.NewFile(uintptr(fds[1]), "|1"), nil
}
