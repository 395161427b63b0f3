//go:build linux

package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tools/bench"
)

func TestBench_programsMeasuresEveryPart(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	dir := t.TempDir()
	p := harness.Launch(t, "bench", harness.Binary, "bench", "programs", "--scale", "0.002", "--dir", dir, "-o", "json")
	if code := p.Wait(10 * time.Minute); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	var report struct{ Figures []bench.Figure }
	if err := json.Unmarshal([]byte(p.Out.String()), &report); err != nil {
		t.Fatal(err)
	}
	parts := map[string]bool{}
	for _, f := range report.Figures {
		part, _, _ := strings.Cut(f.Name, ":")
		parts[part] = true
		if f.Unit == "ms CPU/job" && f.Value <= 0 || f.Name == "stdin: received by the worker" && f.Value < 1 {
			t.Errorf("%s is %v %s", f.Name, f.Value, f.Unit)
		}
	}
	for _, part := range bench.ProgramParts {
		if !parts[part.Name] {
			t.Errorf("no figure for the part %s", part.Name)
		}
	}
	checkBenchLeftNothing(t, dir)
}

func TestBench_smallMeasuresEveryPart(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	dir := t.TempDir()
	p := harness.Launch(t, "bench", harness.Binary, "bench", "small", "--scale", "0.003", "--dir", dir, "-o", "json")
	if code := p.Wait(10 * time.Minute); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	var report struct{ Figures []bench.Figure }
	if err := json.Unmarshal([]byte(p.Out.String()), &report); err != nil {
		t.Fatal(err)
	}
	parts, withBoth := map[string]bool{}, map[string]bool{}
	for _, f := range report.Figures {
		part, name, _ := strings.Cut(f.Name, ": ")
		parts[part] = parts[part] || f.Value > 0
		withBoth[part] = withBoth[part] || name == "durable on both" && f.Value > 0
	}
	for _, part := range bench.SmallParts() {
		if !parts[part.Name] {
			t.Errorf("no figure for the part %s", part.Name)
		}
		if want := strings.HasSuffix(part.Name, "-pair"); withBoth[part.Name] != want {
			t.Errorf("%s has jobs on both nodes: %t, want %t", part.Name, withBoth[part.Name], want)
		}
	}
	checkBenchLeftNothing(t, dir)
}

func TestBench_interruptEndsAllProcesses(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	dir := t.TempDir()
	p := harness.Launch(t, "bench", harness.Binary, "bench", "programs", "--scale", "0.02", "--only", "slots", "--only", "wide", "--dir", dir)
	harness.Poll(t, time.Minute, "a node and a run", func() string {
		if len(processesIn(dir)) < 2 {
			return "fewer than two processes"
		}
		return ""
	})
	p.Signal(syscall.SIGINT)
	if code := p.Wait(time.Minute); code != 130 {
		t.Errorf("exit code %d, want 130", code)
	}
	checkBenchLeftNothing(t, dir)
}

func checkBenchLeftNothing(t *testing.T, dir string) {
	t.Helper()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("files left: %v, %v", left, err)
	}
	harness.Poll(t, time.Minute, "the end of all processes", func() string { return strings.Join(processesIn(dir), ", ") })
}

// processesIn lists the processes whose working directory is below dir.
func processesIn(dir string) (found []string) {
	dir = resolveLinks(dir)
	links, _ := filepath.Glob("/proc/[0-9]*/cwd") // the pattern is valid
	for _, link := range links {
		if cwd, err := os.Readlink(link); err == nil && strings.HasPrefix(cwd, dir+"/") {
			found = append(found, filepath.Dir(link))
		}
	}
	return found
}
