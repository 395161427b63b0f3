//go:build !unix

package process

import (
	"errors"
	"os"
	"os/exec"
)

func setProcessGroup(*exec.Cmd) {}

func requestStop(int) {}

func interrupt(int) error { return errors.ErrUnsupported }

func kill(pid int) {
	if p, err := os.FindProcess(pid); err == nil {
		_ = p.Kill() // fails only if the process has already exited
	}
}

// isRunning always reports false on this platform. Processes that outlive the node exit by themselves.
func isRunning(int, string) bool { return false }
