//go:build linux

package e2e

import (
	"os"
	"regexp"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// startCompare runs our side of scripts/compare, with its files in dir. It downloads nothing.
func startCompare(t *testing.T, dir string, args ...string) *harness.Process {
	t.Helper()
	harness.Need(t, false, "python3", "node")
	argv := []string{"env", "WORKMANAGER_COMPARE_CELERY=" + os.Getenv("WORKMANAGER_E2E_CELERY"),
		jobstest.Path("scripts/compare/run.py"), "--no-peers", "--binary", harness.Binary, "--dir", dir}
	return harness.Launch(t, "compare", append(argv, args...)...)
}

func TestBench_compareMeasuresOurSide(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	parts := []string{"js-submit-pair", "js-submit-tls-keys", "js-drain-tls", "js-fan-out", "js-steps", "js-children", "py-fan-out", "py-follow", "py-single", "py-handlers", "serve"}
	p := startCompare(t, dir, append([]string{"--rounds", "1", "--scale", "0.003"}, parts...)...)
	if code := p.Wait(10 * time.Minute); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	for _, part := range parts {
		table := regexp.MustCompile(`(?m)^` + part + `: .*\n.*total CPU.*client CPU.*server CPU.*\n  checkout +[0-9.,]*[1-9]`)
		if !table.MatchString(p.Out.String()) {
			t.Errorf("no figures for the part %s in:\n%s", part, p.Out.String())
		}
	}
	checkBenchLeftNothing(t, dir)
}

func TestBench_compareMeasuresCeleryOnOurSide(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	celeryPython(t)
	dir := t.TempDir()
	parts := []string{"celery-rtt", "celery-group", "celery-latency-pair"}
	p := startCompare(t, dir, append([]string{"--rounds", "1", "--scale", "0.03"}, parts...)...)
	if code := p.Wait(celeryTimeout); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	for _, part := range parts {
		table := regexp.MustCompile(`(?m)^` + part + `: .*\n.*\n  checkout +[0-9.,]*[1-9]`)
		if !table.MatchString(p.Out.String()) {
			t.Errorf("no figures for the part %s in:\n%s", part, p.Out.String())
		}
	}
	checkBenchLeftNothing(t, dir)
}

func TestBench_compareCleansUpAfterAnInterrupt(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	dir := t.TempDir()
	p := startCompare(t, dir, "js-submit-pair")
	harness.Poll(t, time.Minute, "two nodes and a load", func() string {
		if len(processesIn(dir)) < 3 {
			return "fewer than three processes"
		}
		return ""
	})
	p.Signal(syscall.SIGINT)
	if code := p.Wait(time.Minute); code != 130 {
		t.Errorf("exit code %d, want 130", code)
	}
	checkBenchLeftNothing(t, dir)
}
