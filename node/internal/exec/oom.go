package exec

import (
	"io/fs"
	"slices"
)

// OOMKiller describes what the kernel does when this process and its children run out of memory. Without Linux's
// files, the counters are 0.
type OOMKiller struct {
	// Kills returns how many processes of this cgroup the kernel has killed for lack of memory.
	Kills func() int64
	// MachineKills is like Kills, for all cgroups.
	MachineKills func() int64
	// KillsGroup means that the kernel kills this process together with its children, as in a Kubernetes pod.
	KillsGroup bool
}

// FindOOMKiller examines the cgroups of this process. root is the root file system.
func FindOOMKiller(root fs.FS) OOMKiller {
	const label = "\noom_kill "
	counter := func(file string) func() int64 {
		return func() int64 {
			n, _ := numberAfter(readText(root, file), label)
			return n
		}
	}

	dirs := memoryCgroups(root)
	k := OOMKiller{Kills: counter("/proc/vmstat"), MachineKills: counter("/proc/vmstat")}
	k.KillsGroup = slices.ContainsFunc(dirs, func(dir string) bool { return readText(root, dir+"/memory.oom.group") == "1\n" })

	// A cgroup without the memory controller has no counter, and its kills count in the nearest ancestor with one.
	for _, dir := range dirs {
		for _, file := range []string{dir + "/memory.events.local", dir + "/memory.oom_control"} { // cgroup v2 and v1
			if _, ok := numberAfter(readText(root, file), label); ok {
				k.Kills = counter(file)
				return k
			}
		}
	}
	return k
}
