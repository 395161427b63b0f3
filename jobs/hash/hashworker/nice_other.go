//go:build !linux

package hashworker

import "errors"

// lowerPriority returns an error: on this system a thread has no priority of its own.
func lowerPriority() error {
	return errors.New("this system has no per-thread priorities")
}
