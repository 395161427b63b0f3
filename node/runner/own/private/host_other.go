//go:build !linux

package private

import "workmanager/jobs/lib/disk"

// kernelIDs identifies the running kernel, or returns "". There is only one PID namespace.
func kernelIDs() (boot, pidNamespace string) {
	return disk.BootID(), ""
}

// processState returns 0: the state of a process is unknown here.
func processState(int) byte { return 0 }
