package demo

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// demoBinary builds workmanager. The demo starts its own executable, so it cannot run inside
// the test binary.
func demoBinary(t *testing.T) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "workmanager")
	if out, err := exec.Command("go", "build", "-ldflags=-w", "-o", name, "workmanager").CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	return name
}

// startDemo starts the demo with its own TMPDIR.
func startDemo(t *testing.T, binary string) (cmd *exec.Cmd, stdout, stderr *jobstest.Buffer, dir string) {
	t.Helper()
	dir = t.TempDir()
	cmd = exec.Command(binary, "demo", "--jobs", "60")
	stdout, stderr = &jobstest.Buffer{}, &jobstest.Buffer{}
	cmd.Stdout, cmd.Stderr = stdout, stderr
	cmd.Env = append(os.Environ(), "TMPDIR="+dir, "WORKMANAGER_NODE=http://127.0.0.1:1", "WORKMANAGER_WORKERS=0")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd, stdout, stderr, dir
}

// running returns the processes that have word among their arguments.
func running(t *testing.T, word string) (pids []string) {
	t.Helper()
	names, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if b, err := os.ReadFile(name); err == nil && bytes.Contains(b, []byte(word)) { // the process may have exited
			pids = append(pids, strings.Split(name, "/")[2])
		}
	}
	return pids
}

func TestDemo_losesNothingAndCleansUp(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	cmd, stdout, stderr, dir := startDemo(t, demoBinary(t))
	begin := time.Now()
	if err := cmd.Wait(); err != nil {
		t.Fatalf("demo: %v\n%s%s", err, stdout, stderr)
	}
	t.Logf("%v\n%s\n%s", time.Since(begin), stderr, stdout)
	for _, want := range []string{"on both disks", "taken over", "values checked", "longest stall"} {
		if !strings.Contains(stdout.String(), want) {
			t.Errorf("stdout lacks %q", want)
		}
	}
	if want := "200 of 200 outputs are correct"; !strings.Contains(stderr.String(), want) {
		t.Errorf("stderr does not say %q", want)
	}
	for line := range strings.Lines(stdout.String()) {
		for _, what := range []string{"wrong", "lost", "client errors"} {
			if rest, ok := strings.CutPrefix(line, what); ok && strings.TrimSpace(rest) != "0" {
				t.Errorf("the table says %q", strings.TrimSpace(line))
			}
		}
	}
	checkCleanedUp(t, dir)
}

// checkCleanedUp checks that no process or file of the demo is left.
func checkCleanedUp(t *testing.T, dir string) {
	t.Helper()
	if pids := running(t, dir); len(pids) > 0 {
		t.Errorf("processes %v are left", pids)
	}
	left, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

func TestDemo_cleansUpAfterSignal(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	binary := demoBinary(t)
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGKILL} {
		t.Run(sig.String(), func(t *testing.T) {
			cmd, stdout, stderr, dir := startDemo(t, binary)
			jobstest.Eventually(t, "the first jobs", func() bool { return strings.Contains(stderr.String(), "hash jobs of") })
			if len(running(t, dir)) < 6 {
				t.Fatalf("processes of the demo: %v, want nodes and workers", running(t, dir))
			}
			if err := cmd.Process.Signal(sig); err != nil {
				t.Fatal(err)
			}
			err := cmd.Wait()
			if sig == syscall.SIGKILL {
				jobstest.Eventually(t, "the end of all processes", func() bool { return len(running(t, dir)) == 0 }) // by Pdeathsig
				return
			}
			if code := cmd.ProcessState.ExitCode(); code != 130 {
				t.Errorf("exit code %d (%v), want 130\n%s%s", code, err, stdout, stderr)
			}
			checkCleanedUp(t, dir)
		})
	}
}
