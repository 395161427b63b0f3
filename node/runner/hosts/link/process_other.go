//go:build !linux

package link

import (
	"os"
	"syscall"
)

// parentDeathAttr returns nil, because this system has no parent-death signal. If this process is killed, a command
// ends only when it has connected and finds its stdin closed.
func parentDeathAttr() *syscall.SysProcAttr { return nil }

func selfPath() (string, error) { return os.Executable() }
