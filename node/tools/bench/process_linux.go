package bench

import "syscall"

// newSession detaches a child from the terminal, and ends the child if this process is killed.
func newSession() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGTERM}
}
