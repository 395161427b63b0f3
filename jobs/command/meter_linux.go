package command

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// meterInterval is how long a program can be beyond its memory. If the machine has none
	// left meanwhile, the kernel kills a program before it kills a worker.
	meterInterval = 50 * time.Millisecond
	// maxFiles bounds the files and folders that a program makes.
	maxFiles = 100_000
)

// meter compares what a sandbox uses with its limits, from inside.
type meter struct {
	limits Sandbox
	sent   int64 // bytes of files before the program began
	peak   int64
}

func newMeter(limits Sandbox) (*meter, error) {
	sent, _, err := fileUse()
	return &meter{limits: limits, sent: sent}, err
}

// exceeded names the limit that the program is beyond, "" if there is none.
func (m *meter) exceeded() string {
	files, full, err1 := fileUse()
	files = max(0, files-m.sent)
	memory, threads, err2 := processUse(false)
	if memory+files > m.limits.Memory && threads <= int64(m.limits.Processes) {
		memory, threads, err2 = processUse(true)
	}
	m.peak = max(m.peak, memory+files)
	over, mib := memory+files >= m.limits.Memory, float64(m.limits.Memory*10>>20)/10
	switch err := cmp.Or(err1, err2); {
	case err != nil:
		return fmt.Sprintf("its use of memory cannot be measured: %v", err)
	case threads > int64(m.limits.Processes):
		return fmt.Sprintf("it was beyond its limit of %d processes and threads (ask for more --cores)", m.limits.Processes)
	case full:
		return fmt.Sprintf("it reached its limit of %d files", maxFiles)
	case over && files > memory:
		return fmt.Sprintf("the files that it wrote filled its limit of %g MiB of memory (ask for more with --memory)", mib)
	case over:
		return fmt.Sprintf("it was beyond its limit of %g MiB of memory (ask for more with --memory)", mib)
	}
	return ""
}

// fileUse returns the bytes of all files that a program can write to, its input among them,
// and whether it can make no more.
func fileUse() (bytes int64, full bool, err error) {
	var s unix.Statfs_t
	var input unix.Stat_t
	err = cmp.Or(unix.Statfs(SandboxDir, &s), unix.Fstat(programStdin, &input))
	return usedBytes(&s) + max(input.Size, input.Blocks*512), s.Ffree == 0, err
}

func usedBytes(s *unix.Statfs_t) int64 { return int64(s.Blocks-s.Bfree) * int64(s.Frsize) }

// processUse sums up all processes but this one. Pages that they share count for each, unless
// it is exact, which takes milliseconds for a GiB.
func processUse(exact bool) (bytes, threads int64, err error) {
	all, err := os.ReadDir("/proc")
	for _, p := range all {
		if pid, _ := strconv.Atoi(p.Name()); pid <= 1 { // 0 is no process
			continue
		}
		dir, status, err := processStatus("/proc/" + p.Name())
		if err != nil && !processEnded(err) {
			return 0, 0, err
		}
		kib := sumOf(status, "RssAnon", "RssShmem", "VmSwap")
		if exact {
			if shares, err := os.ReadFile(dir + "/smaps_rollup"); err == nil || processEnded(err) {
				kib = sumOf(shares, "Pss_Anon", "Pss_Shmem", "SwapPss")
			}
		}
		bytes += (kib + sumOf(status, "VmPTE")) << 10
		threads += sumOf(status, "Threads")
	}
	return bytes, threads, err
}

// processStatus returns the status of a process and the folder that has it: that of another
// thread if the first has ended, which then shows no memory.
func processStatus(dir string) (string, []byte, error) {
	status, err := os.ReadFile(dir + "/status")
	if sumOf(status, "Threads") > 1 && sumOf(status, "VmSize") == 0 {
		threads, _ := filepath.Glob(dir + "/task/*") // the pattern is right
		for _, thread := range threads {
			if other, err := os.ReadFile(thread + "/status"); err == nil && sumOf(other, "VmSize") > 0 {
				return thread, other, nil
			}
		}
	}
	return dir, status, err
}

func processEnded(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH)
}

// sumOf adds the numbers of the lines "NAME: NUMBER [kB]" that have one of the names.
func sumOf(text []byte, names ...string) (sum int64) {
	for line := range strings.Lines(string(text)) {
		if name, value, _ := strings.Cut(line, ":"); slices.Contains(names, name) {
			n, _ := strconv.ParseInt(strings.Trim(value, " \t\nkB"), 10, 64) // the kernel wrote it
			sum += n
		}
	}
	return sum
}
