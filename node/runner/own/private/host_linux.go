package private

import (
	"bytes"
	"fmt"
	"os"
	"strings"

	"workmanager/jobs/lib/disk"
)

// kernelIDs identifies the running kernel and this process's PID namespace. An unknown ID is "".
func kernelIDs() (boot, pidNamespace string) {
	link, _ := os.Readlink("/proc/self/ns/pid")
	return disk.BootID(), strings.Trim(link, "pid:[]")
}

// processState returns the state letter of proc_pid_stat(5), or 0 if unknown.
func processState(pid int) byte {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if _, fields, _ := bytes.CutLast(stat, []byte(") ")); len(fields) > 0 {
		return fields[0]
	}
	return 0
}
