package hashworker

import "testing"

// testBuild is set by the linker in the binary of the end-to-end tests.
var testBuild string

// keepsPriority makes LowerPriority do nothing. It is true in tests, where low-priority threads would be starved of
// CPU time by the other tests.
var keepsPriority = testing.Testing() || testBuild != ""

// LowerPriority lowers the priority of the calling thread to that of a computing thread. The goroutine must
// be locked to the thread, and should never be unlocked.
func LowerPriority() error {
	if keepsPriority {
		return nil
	}
	return lowerPriority()
}
