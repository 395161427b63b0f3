package exec

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// MachineMemory returns the bytes of memory available to this process and its children: the minimum
// of the physical memory and the cgroup limits, or 0 if unknown.
func MachineMemory() int64 { return machineMemory(os.DirFS("/")) }

func machineMemory(root fs.FS) int64 {
	var smallest int64
	limit := func(text string, unit int64) { // text is "max" for no limit
		n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
		if err != nil || n <= 0 {
			return
		}
		if smallest == 0 || n*unit < smallest {
			smallest = n * unit
		}
	}
	var kib string
	_, _ = fmt.Sscanf(readText(root, "/proc/meminfo"), "MemTotal: %s", &kib) // kib stays empty on error
	limit(kib, 1<<10)
	for _, dir := range memoryCgroups(root) {
		limit(readText(root, dir+"/memory.max"), 1)
		limit(readText(root, dir+"/memory.high"), 1) // without swap, a process above it stalls
		limit(readText(root, dir+"/memory.limit_in_bytes"), 1)
		// Cgroup v1 also reveals the limits of ancestors hidden from a container.
		_, rest, _ := strings.Cut(readText(root, dir+"/memory.stat"), "hierarchical_memory_limit ")
		value, _, _ := strings.Cut(rest, "\n")
		limit(value, 1)
	}
	return smallest
}

// readText returns the text of a file with an absolute name, or "" if the file is missing.
func readText(root fs.FS, name string) string {
	text, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
	return string(text)
}

// memoryCgroups returns the directories of the process's memory cgroup and of all visible ancestors, the innermost first.
func memoryCgroups(root fs.FS) (dirs []string) {
	cgroups, mounts := readText(root, "/proc/self/cgroup"), readText(root, "/proc/self/mountinfo")

	hasMemory := func(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }
	paths := map[string]string{} // by file system type
	for line := range strings.Lines(cgroups) {
		switch f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3); { // ID:CONTROLLERS:PATH
		case len(f) < 3:
		case f[1] == "":
			paths["cgroup2"] = f[2]
		case hasMemory(f[1]):
			paths["cgroup"] = f[2]
		}
	}

	unescape := strings.NewReplacer(`\040`, " ", `\134`, `\`).Replace
	for line := range strings.Lines(mounts) { // ID PARENT DEVICE ROOT MOUNTPOINT ... - TYPE SOURCE OPTIONS
		before, after, _ := strings.Cut(line, " - ")
		mount, system := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(system) < 3 || paths[system[0]] == "" {
			continue
		}
		if system[0] == "cgroup" && !hasMemory(system[2]) {
			continue
		}
		relative, isVisible := strings.CutPrefix(paths[system[0]]+"/", strings.TrimSuffix(unescape(mount[3]), "/")+"/")
		for dir := path.Clean("/" + relative); isVisible; dir = path.Dir(dir) {
			dirs = append(dirs, path.Join(unescape(mount[4]), dir))
			isVisible = dir != "/"
		}
	}
	return dirs
}
