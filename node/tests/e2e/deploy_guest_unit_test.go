//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestDeploy_workerUnit makes an instance's worker exit in each possible way, and checks how the
// instance's systemd unit reacts.
func TestDeploy_workerUnit(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "awk", "sed")
	script, err := os.ReadFile(jobstest.Path("ec2/awscloud/testdata/userdata.sh"))
	if err != nil {
		t.Fatal(err)
	}
	_, unit, _ := strings.Cut(string(script), "workmanager-worker.service\" <<UNIT\n")
	unit, _, ok := strings.Cut(unit, "\nUNIT\n")
	if !ok {
		t.Fatalf("the script has no unit of the worker:\n%s", script)
	}
	stubs, err := filepath.Abs("testdata/guest")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		name  string
		codes string // exit codes in order; the last repeats
		runs  int    // worker starts before the instance shuts down
	}{
		{"idle", "0", 1},
		{"a crash, then idle", "1 0", 2},
		{"a crash of each kind, then idle", "2 137 139 0", 4},
		{"not let in", "4", 1},
		{"no node answers", "1 5", 2},
		{"asked to end", "143", 1},
		{"crashes for ever", "1", 5},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			units := filepath.Join(dir, "root/etc/systemd/system")
			if err := os.MkdirAll(units, 0o755); err != nil {
				t.Fatal(err)
			}
			worker := filepath.Join(dir, "worker")
			text := fmt.Sprintf("#!/bin/sh\necho run >>%s/runs\nset -- %s\nn=$(wc -l <%s/runs)\nwhile [ $# -gt 1 ] && [ \"$n\" -gt 1 ]; do shift; n=$((n - 1)); done\nexit $1\n", dir, row.codes, dir)
			if err := harness.WriteExecutable(worker, []byte(text)); err != nil {
				t.Fatal(err)
			}
			var lines []string
			for line := range strings.Lines(unit) {
				if strings.HasPrefix(line, "ExecStart=") {
					line = "ExecStart=" + worker + "\n"
				}
				lines = append(lines, line)
			}
			if err := os.WriteFile(filepath.Join(units, "workmanager-worker.service"), []byte(strings.Join(lines, "")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command(filepath.Join(stubs, "systemctl"), "start", "workmanager-worker.service")
			cmd.Env = []string{"PATH=" + stubs + ":" + os.Getenv("PATH"), "GUEST_DIR=" + dir, "GUEST_HURRY=1000", "WORKMANAGER_PREFIX=" + filepath.Join(dir, "root")}
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			if err := harness.StartHere(cmd); err != nil {
				t.Fatal(err)
			}
			group := cmd.Process.Pid
			t.Cleanup(func() { _ = syscall.Kill(-group, syscall.SIGKILL) }) // normally already powered off
			_ = cmd.Wait()                                                  // its children keep running
			harness.Poll(t, time.Minute, "the instance ends", func() string {
				calls, _ := os.ReadFile(filepath.Join(dir, "calls")) // created by the first call
				if !strings.Contains(string(calls), "\npoweroff\n") {
					return string(calls)
				}
				return ""
			})
			runs, err := os.ReadFile(filepath.Join(dir, "runs"))
			if n := strings.Count(string(runs), "\n"); err != nil || n != row.runs {
				t.Errorf("the worker ran %d times before the instance ended, want %d: %v", n, row.runs, err)
			}
		})
	}
}
