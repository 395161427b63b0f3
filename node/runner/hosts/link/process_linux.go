package link

import "syscall"

// parentDeathAttr ends a command that is still connecting when this process is killed.
func parentDeathAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM} }

// selfPath names the running binary, even if its file was replaced.
func selfPath() (string, error) { return "/proc/self/exe", nil }
