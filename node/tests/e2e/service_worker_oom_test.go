//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// memoryCgroup returns a new cgroup below the test's own, with a limit and without swap. Version 2 does not let a
// cgroup with processes limit the memory of its children.
func memoryCgroup(t *testing.T, limit string) string {
	t.Helper()
	own := harness.OutputIn(t, ".", `sed -n 's/^[0-9]*:memory://p' /proc/self/cgroup`)
	if own == "" {
		t.Skip("unsupported: needs the memory controller of cgroup v1")
	}
	group, err := os.MkdirTemp("/sys/fs/cgroup/memory"+own, "workmanager-test-")
	if err != nil {
		t.Skipf("unsupported: needs a cgroup: %v", err)
	}
	t.Cleanup(func() {
		jobstest.Eventually(t, "the removal of the cgroup", func() bool { return os.Remove(group) == nil })
	})

	for name, value := range map[string]string{"memory.limit_in_bytes": limit, "memory.swappiness": "0", "memory.oom_control": "0"} {
		jobstest.Check(t, os.WriteFile(filepath.Join(group, name), []byte(value), 0))
	}
	return group
}

// exhaustMemory is a shell command that the kernel kills in the cgroup $GROUP, whose limit must be below 100 MiB.
const exhaustMemory = `sh -c 'echo $$ >"$0/cgroup.procs" && exec python3 -c "held = b\"x\" * (100 << 20)"' "$GROUP"`

// The tests in this file are not parallel, since a worker that has no cgroup would see their kills in the machine's counter.

func TestWorker_usesFewerSlotsAfterARealOOMKill(t *testing.T) {
	tier.Long(t)
	harness.Need(t, false, "python3")
	group, dir := memoryCgroup(t, "300M"), t.TempDir()
	script, gate := filepath.Join(dir, "hold.py"), filepath.Join(dir, "gate")
	harness.WriteText(t, script, `import os, sys, time
held = b"x" * (int(input()) << 20)
while not os.path.exists(sys.argv[1]):
    time.sleep(0.02)
print("ok", end="")
`)
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	w := harness.Launch(t, "worker", "sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, group,
		harness.Binary, "worker", "--kind", fmt.Sprintf("x=python3 '%s' '%s'", script, gate), "--node", n.URL(""), "--cores", "3", "--log-format", "text")

	small := n.Submit("x", "1")
	n.AwaitJob(small, "running", func(j api.Job) bool { return j.State == "leased" })
	n.AwaitJob(n.SubmitWith("x", "retries=0", "400"), "failed", func(j api.Job) bool { return j.State == "failed" })
	w.AwaitText("too large by itself")
	if log := w.Log.String(); strings.Contains(log, "uses fewer slots") {
		t.Fatalf("an oversized job has cost a slot:\n%s", log)
	}

	first, second := n.Submit("x", "160"), n.Submit("x", "161")
	w.AwaitText("slots=2 for=5m")
	harness.WriteText(t, gate, "")
	for _, id := range []string{small, first, second} {
		n.AwaitOutput(id, "ok")
	}
}

func TestWorker_killInAJobsOwnCgroupCostsNoSlot(t *testing.T) {
	tier.Long(t)
	harness.Need(t, false, "python3")
	own, container := memoryCgroup(t, "900M"), memoryCgroup(t, "30M")
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	w := harness.Launch(t, "worker", "sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, own,
		harness.Binary, "worker", "--kind", "hold=sleep 600", "--kind", fmt.Sprintf("x=GROUP='%s'; %s", container, exhaustMemory),
		"--node", n.URL(""), "--cores", "2", "--log-format", "text", "--shutdown-timeout", "0")

	n.AwaitJob(n.Submit("hold", ""), "running", func(j api.Job) bool { return j.State == "leased" })
	n.AwaitJob(n.SubmitWith("x", "retries=0", ""), "failed", func(j api.Job) bool { return j.State == "failed" })
	w.Signal(syscall.SIGTERM)
	w.Wait(harness.DownTimeout)

	if control := harness.ReadText(t, container, "memory.oom_control"); !strings.Contains(control, "oom_kill 1") {
		t.Fatalf("the kernel has not killed the job:\n%s", control)
	}
	if log := w.Log.String(); strings.Contains(log, "out of memory") {
		t.Errorf("the kill has cost a slot:\n%s", log)
	}
}

// Cgroup v1 has no memory.oom.group. So the worker gets such a file in its own mount namespace, and the test kills it.
func TestWorker_halvesItsSlotsAfterAKillInAPod(t *testing.T) {
	tier.Long(t)
	harness.Need(t, true, "unshare", "mount", "python3")
	group, shm := memoryCgroup(t, "30M"), t.TempDir()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	const container = `mount --bind "$0" /dev/shm && mount -t tmpfs -o size=1m tmpfs /sys/fs/cgroup/memory &&
echo 1 >/sys/fs/cgroup/memory/memory.oom.group && exec "$@"`
	start := func(input string) *harness.Process {
		w := harness.Launch(t, "worker", "unshare", "--mount", "sh", "-c", container, shm,
			harness.Binary, "worker", "--kind", "x=cat", "--name", "pod", "--node", n.URL(""), "--cores", "4", "--log-format", "text")
		n.AwaitOutput(n.Submit("x", input), input)
		return w
	}

	w := start("first")
	harness.OutputIn(t, ".", `GROUP=$1; ! `+exhaustMemory, group)
	w.Signal(syscall.SIGKILL)
	w.Wait(harness.DownTimeout)

	w = start("second")
	w.AwaitText("slots=2 for=15m")
	w.Signal(syscall.SIGTERM)
	w.Wait(harness.DownTimeout)
	if left, err := os.ReadDir(shm); len(left) > 0 || err != nil {
		t.Errorf("got %v in /dev/shm (%v), want nothing after an exit", left, err)
	}
}
