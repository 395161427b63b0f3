package exec

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
)

// RunnableThreads returns how many threads of other processes are running or waiting for a CPU now. Unlike
// the load average, it does not lag by a minute.
func RunnableThreads() (int, error) { return runnableThreads(os.DirFS("/")) }

func runnableThreads(root fs.FS) (n int, _ error) {
	text, err := fs.ReadFile(root, "proc/loadavg")
	if err == nil {
		_, err = fmt.Sscanf(string(text), "%f %f %f %d/", new(float64), new(float64), new(float64), &n)
	}
	if err != nil {
		return 0, fmt.Errorf("the load is known only on Linux: %w", err)
	}
	ownThreads := 0
	threads, _ := fs.Glob(root, "proc/self/task/*/stat") // the pattern is valid
	for _, name := range threads {
		if stat, _ := fs.ReadFile(root, name); strings.Contains(string(stat), ") R ") { // a thread may have ended
			ownThreads++
		}
	}
	return max(n-max(ownThreads, 1), 0), nil
}

// AvailableMemory returns the bytes that new programs can take without swapping or exceeding a cgroup's limit.
func AvailableMemory() (int64, error) { return availableMemory(os.DirFS("/")) }

func availableMemory(root fs.FS) (int64, error) {
	const noMemoryLimit = 1 << 60 // cgroup v1 shows a larger number, and v2 shows "max"
	kib, ok := numberAfter(readText(root, "/proc/meminfo"), "MemAvailable:")
	if !ok {
		return 0, errors.New("the free memory is known only on Linux: /proc/meminfo has no MemAvailable")
	}
	available := kib << 10
	for _, dir := range memoryCgroups(root) {
		read := func(name string) string { return readText(root, dir+"/memory."+name) }
		limit := int64(noMemoryLimit)
		for _, name := range []string{"max", "high", "limit_in_bytes"} {
			if n, ok := numberAfter(read(name), ""); ok {
				limit = min(limit, n)
			}
		}
		if limit == noMemoryLimit {
			continue
		}

		used, _ := numberAfter(cmp.Or(read("current"), read("usage_in_bytes")), "")
		stat := "\n" + read("stat")
		for _, cache := range []string{"active_file ", "inactive_file "} { // the kernel can reclaim the page cache
			size, ok := numberAfter(stat, "\ntotal_"+cache) // cgroup v1
			if !ok {
				size, _ = numberAfter(stat, "\n"+cache)
			}
			used -= size
		}
		available = min(available, limit-used)
	}
	return available, nil
}

// numberAfter returns the integer that follows a label in text.
func numberAfter(text, label string) (n int64, ok bool) {
	_, rest, _ := strings.Cut(text, label)
	for field := range strings.FieldsSeq(rest) {
		n, err := strconv.ParseInt(field, 10, 64)
		return n, err == nil
	}
	return 0, false
}
