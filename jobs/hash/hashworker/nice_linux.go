package hashworker

import (
	"fmt"
	"syscall"
)

// niceness applies to computing threads, so that the API, the store's writer and replication take
// precedence.
const niceness = 10

// lowerPriority lowers the priority of the calling thread, to which its
// goroutine must be locked.
func lowerPriority() error {
	if err := syscall.Setpriority(syscall.PRIO_PROCESS, syscall.Gettid(), niceness); err != nil {
		return fmt.Errorf("set niceness %d: %w", niceness, err)
	}
	return nil
}
