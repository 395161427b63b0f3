package private

import (
	"bytes"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// kernelIDs identifies the running kernel and this process's PID namespace. An unknown ID is "".
func kernelIDs() (boot, pidSpace string) {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	link, _ := os.Readlink("/proc/self/ns/pid")
	return strings.TrimSpace(string(id)), strings.Trim(link, "pid:[]")
}

const zfsMagic = 0x2fc12fc1

// isLocal reports whether dir is on a known local file system. NFS, Lustre, FUSE and every unknown
// type are not.
func isLocal(dir string) bool {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return false
	}
	switch uint32(s.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, unix.BCACHEFS_SUPER_MAGIC,
		unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC, zfsMagic:
		return true
	}
	return false
}

// processState returns the state letter of proc_pid_stat(5), or 0 if unknown.
func processState(pid int) byte {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if i := bytes.LastIndexByte(stat, ')'); i >= 0 && i+2 < len(stat) {
		return stat[i+2]
	}
	return 0
}
