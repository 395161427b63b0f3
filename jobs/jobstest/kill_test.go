package jobstest

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

// Signal 0 is never delivered, so a broken check does no harm.
func TestKill_refusesWhatTheTestHasNotStarted(t *testing.T) {
	for _, pid := range []int{-1, 0, 1, os.Getpid(), os.Getppid(), -syscall.Getpgrp()} {
		err := Kill(pid, 0)
		if _, isFromKernel := errors.AsType[syscall.Errno](err); err == nil || isFromKernel {
			t.Errorf("Kill(%d): got %v, want a refusal", pid, err)
		}
	}
}
