//go:build unix

package process

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// setProcessGroup shields a worker from the signals of the node's terminal, because the node decides when to stop
// workers.
func setProcessGroup(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }

// requestStop makes a worker exit once its jobs have finished, or their grace has ended.
func requestStop(pid int) { _ = syscall.Kill(-pid, syscall.SIGTERM) } // after a failure, interrupt follows

// interrupt makes a worker stop its jobs without a grace, and exit.
func interrupt(pid int) error { return syscall.Kill(-pid, syscall.SIGINT) }

func kill(pid int) { _ = syscall.Kill(-pid, syscall.SIGKILL) } // fails only if the process has already exited

// isRunning reports whether the process with the PID is running and was started with the name. The name is checked
// because the PID may have been reused.
func isRunning(pid int, name string) bool {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err == nil {
		return strings.Contains(string(line), name)
	}
	if _, err := os.Stat("/proc/self/cmdline"); err == nil {
		return false
	}
	out, err := exec.Command("ps", "-ww", "-o", "command=", "-p", fmt.Sprint(pid)).Output()
	return err == nil && strings.Contains(string(out), name)
}
