//go:build !linux

package private

import "golang.org/x/sys/unix"

// kernelIDs identifies the running kernel, or returns "". There is only one PID namespace.
func kernelIDs() (boot, pidSpace string) {
	boot, _ = unix.Sysctl("kern.bootsessionuuid")
	return boot, ""
}

// isLocal reports whether dir is on a known local file system.
func isLocal(dir string) bool {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return false
	}
	name := unix.ByteSliceToString(s.Fstypename[:])
	return name == "apfs" || name == "hfs"
}

// processState returns 0: the state of a process is unknown here.
func processState(int) byte { return 0 }
