package exec

import (
	"testing"
	"testing/fstest"
)

func TestMachineMemory_isTheSmallestLimit(t *testing.T) {
	const (
		v2        = "30 24 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw\n"
		v1        = "31 24 0:27 / /cg/cpu rw - cgroup cgroup rw,cpu\n32 24 0:28 / /cg/memory rw - cgroup cgroup rw,memory\n"
		container = "32 24 0:28 /docker/x /cg/memory ro - cgroup cgroup rw,memory\n"
		unlimited = "9223372036854771712\n"
	)
	for _, test := range []struct {
		name, cgroup, mounts string
		files                map[string]string
		want                 int64
	}{
		{"no cgroup", "", "", nil, 8192},
		{"v2, no limit", "0::/a/b\n", v2, map[string]string{"a/b/memory.max": "max\n", "other/memory.max": "1\n"}, 8192},
		{"v2, own limit", "0::/a/b\n", v2, map[string]string{"a/b/memory.max": "100\n", "a/memory.max": "200\n"}, 100},
		{"v2, ancestor", "0::/a/b:c\n", v2, map[string]string{"a/b:c/memory.max": "300\n", "a/memory.max": "200\n"}, 200},
		{"v2, high", "0::/a/b\n", v2, map[string]string{"a/b/memory.max": "300\n", "a/b/memory.high": "max\n", "a/memory.high": "200\n"}, 200},
		{"v2, namespace", "0::/\n", v2, map[string]string{"memory.max": "100\n"}, 100},
		{"v2, above the machine", "0::/\n", v2, map[string]string{"memory.max": "99999\n"}, 8192},
		{"v1, ancestor", "4:memory:/a/b\n1:cpu:/c\n0::/\n", v1, map[string]string{"memory/a/b/memory.limit_in_bytes": unlimited, "memory/a/memory.limit_in_bytes": "200\n"}, 200},
		{"v1, container", "4:memory:/docker/x/a\n", container, map[string]string{"memory/a/memory.limit_in_bytes": "100\n"}, 100},
		{"v1, hidden ancestor", "4:memory:/docker/x\n", container, map[string]string{"memory/memory.stat": "rss 1\nhierarchical_memory_limit 50\nx 2\n"}, 50},
	} {
		root := fstest.MapFS{
			"proc/meminfo": {Data: []byte("MemTotal:       8 kB\nMemFree: 1 kB\n")}, "proc/self/cgroup": {Data: []byte(test.cgroup)}, "proc/self/mountinfo": {Data: []byte(test.mounts)},
		}
		for name, text := range test.files {
			root["cg/"+name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := machineMemory(root); got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}
