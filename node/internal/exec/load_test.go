package exec

import (
	"testing"
	"testing/fstest"
)

func TestRunnableThreads_excludesThisProcess(t *testing.T) {
	root := fstest.MapFS{
		"proc/loadavg":          {Data: []byte("9.50 0.40 0.30 5/321 4711\n")},
		"proc/self/task/1/stat": {Data: []byte("1 (w) R 0")},
		"proc/self/task/2/stat": {Data: []byte("2 (w) R 0")},
		"proc/self/task/3/stat": {Data: []byte("3 (w) S 0")},
	}
	if n, err := runnableThreads(root); n != 3 || err != nil {
		t.Errorf("got %d, %v, want 3", n, err)
	}
	if _, err := runnableThreads(fstest.MapFS{}); err == nil {
		t.Error("no error without /proc")
	}
}

func TestAvailableMemory_respectsTheCgroup(t *testing.T) {
	root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal: 90 kB\nMemAvailable:   8 kB\n")}}
	if n, err := availableMemory(root); n != 8<<10 || err != nil {
		t.Errorf("got %d, %v, want 8 KiB", n, err)
	}
	for name, text := range map[string]string{
		"proc/self/cgroup":      "0::/job\n",
		"proc/self/mountinfo":   "1 0 0:1 / /cg rw - cgroup2 cgroup2 rw\n",
		"cg/memory.max":         "max\n",
		"cg/job/memory.max":     "5000\n",
		"cg/job/memory.current": "4000\n",
		"cg/job/memory.stat":    "anon 1\ninactive_file 300\nactive_file 20\n",
	} {
		root[name] = &fstest.MapFile{Data: []byte(text)}
	}
	if n, err := availableMemory(root); n != 1320 || err != nil {
		t.Errorf("got %d, %v, want 1320", n, err)
	}

	root["cg/job/memory.high"] = &fstest.MapFile{Data: []byte("4500\n")}
	if n, err := availableMemory(root); n != 820 || err != nil {
		t.Errorf("with memory.high: got %d, %v, want 820", n, err)
	}
}
