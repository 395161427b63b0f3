//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// The test simulates a power loss during a run, discarding the page cache. Every output that
// exists afterwards is complete, and the same command runs only the remaining jobs.
//
// Guarantee: run.
func TestRun_powerLoss(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	canMount(t, "mkfs.ext4", "truncate", "cp")
	for i := range 3 {
		t.Run(strconv.Itoa(i), runPowerLoss)
	}
}

func runPowerLoss(t *testing.T) {
	ns, dir, mnt := newNamespace(t), t.TempDir(), t.TempDir()
	img, after, list, ran := filepath.Join(dir, "img"), filepath.Join(dir, "after"), filepath.Join(dir, "list"), filepath.Join(dir, "ran")
	must := func(argv ...string) {
		t.Helper()
		if err := ns.run(argv...); err != nil {
			t.Fatal(err)
		}
	}
	must("truncate", "-s", "200M", img)
	must("mkfs.ext4", "-q", "-F", img)
	if err := ns.run("mount", "-o", "loop", img, mnt); err != nil {
		t.Skipf("unsupported: no loop device can be had: %v", err)
	}
	const count = 40
	must("sh", "-c", `seq $0 >"$1"`, strconv.Itoa(count), list)
	// The outputs cover each storage size class. The last job waits for the outage.
	sizes := []int{100, 20_000, 200_000, 1_200_000}
	script := fmt.Sprintf(`n=$0; echo $n >>%s; test $n != %d || test -e %s || sleep 600; shift $((n %% 4)); yes $n | head -c $1`, ran, count, after)
	line := []string{"env", "-C", mnt, "XDG_STATE_HOME=" + mnt, harness.Binary, "run", "--resume", "--lines", list, "--jobs", "2", "--out", "out/{}", "--", "sh", "-c", script, "{}"}
	for _, size := range sizes {
		line = append(line, strconv.Itoa(size))
	}
	whole := func(when string) (found int) {
		for i := 1; i <= count; i++ {
			got, err := os.ReadFile(ns.path(filepath.Join(mnt, "out", strconv.Itoa(i))))
			if os.IsNotExist(err) {
				continue
			}
			found++
			if size := sizes[i%len(sizes)]; string(got) != strings.Repeat(fmt.Sprintln(i), size)[:size] {
				t.Errorf("%s, output %d is wrong: got %d bytes (%v), want %d", when, i, len(got), err, size)
			}
		}
		return found
	}

	p := harness.Launch(t, "run", append(ns.enter(), line...)...)
	some := 1 + harness.Random(t).IntN(count-1)
	harness.Poll(t, 30*time.Second, "outputs are written", func() string {
		if strings.Count(p.Out.String(), "\n") < some {
			return "too few: " + p.Log.String()
		}
		return ""
	})
	p.Signal(syscall.SIGKILL)
	p.Wait(harness.DownTimeout) // the disk is quiescent only after the last sync
	must("cp", "--sparse=always", img, after)
	must("umount", "--lazy", mnt)
	must("mount", "-o", "loop", after, mnt)
	whole("after the outage")

	must(line...)
	all, err := os.ReadDir(ns.path(filepath.Join(mnt, "out")))
	if found := whole("at the end"); found != count || len(all) != count {
		t.Errorf("got %d outputs among the files %v (%v), want %d and no other file", found, all, err, count)
	}
	did, err := os.ReadFile(ran)
	if err != nil {
		t.Fatal(err)
	}
	times := map[string]int{}
	for n := range strings.FieldsSeq(string(did)) {
		times["out/"+n]++
	}
	for name := range strings.FieldsSeq(p.Out.String()) {
		if times[name] != 1 {
			t.Errorf("%s was told as done before the outage, and its program ran %d times", name, times[name])
		}
	}
}
