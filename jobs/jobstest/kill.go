package jobstest

import (
	"fmt"
	"os"
	"syscall"
)

// Kill is syscall.Kill for an ID that the test has read or computed, where a bug may yield 0 or 1.
// It refuses to signal init, all processes, the test, its parent or its process group.
func Kill(pid int, signal syscall.Signal) error {
	switch pid {
	case -1, 0, 1, os.Getpid(), os.Getppid(), -syscall.Getpgrp():
		return fmt.Errorf("kill %d: not a process or group that the test has started", pid)
	}
	return syscall.Kill(pid, signal)
}
