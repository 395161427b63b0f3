//go:build !linux

package command

import (
	"os"
	"syscall"
)

const (
	receiveFlags = 0 // for recvmsg; no flag here makes received descriptors close on exec
	maxRSSUnit   = 1 // bytes per unit of Rusage.Maxrss, on macOS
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
