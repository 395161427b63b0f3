//go:build !linux

package command

import (
	"os"
	"syscall"
)

// Supervision names the mechanism that cleans up after programs outside a sandbox.
const Supervision = "a process group"

const (
	receiveFlags = 0
	maxRSSUnit   = 1 // on macOS
)

func executable() (string, error) { return os.Executable() }

func becomeSubreaper() error { return nil }

func listPipes(int) (inodes []uint64, isVisible bool) { return nil, false }

// newPipe returns a blocking pipe that is closed on exec.
func newPipe() (fds [2]int, err error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := syscall.Pipe(fds[:]); err != nil {
		return fds, os.NewSyscallError("pipe", err)
	}
	syscall.CloseOnExec(fds[0])
	syscall.CloseOnExec(fds[1])
	return fds, nil
}
