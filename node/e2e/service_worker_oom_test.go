//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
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

// This test is not parallel, since the workers of other tests would see its kills in the machine's counter.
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
