//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func (r *runner) write(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(r.dir, name), []byte(name+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// logLines returns the sorted lines of the file "log".
func (r *runner) logLines() string {
	text, _ := os.ReadFile(filepath.Join(r.dir, "log")) // a missing file has no lines
	return strings.Join(slices.Sorted(strings.SplitSeq(strings.TrimSpace(string(text)), "\n")), ",")
}

func TestRun_overlappingInvocationsRunEachJobOnce(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	r.write(t, "a", "b", "c")
	command := []string{"--jobs", "2", "--", "sh", "-c", "echo {} >>log; until test {} != b || test -e free; do sleep 0.02; done; cat {}"}
	start := func(names ...string) *harness.Process {
		return harness.Launch(t, "run", slices.Concat([]string{"env", "-C", r.dir, "XDG_STATE_HOME=" + r.state, harness.Binary, "run"}, names, command)...)
	}
	first := start("a", "b")
	harness.Poll(t, 20*time.Second, "the first invocation runs b", func() string {
		if got := r.logLines(); got != "a,b" {
			return "started: " + got
		}
		return ""
	})
	if same, _, log := r.command(append([]string{"b", "a"}, command...)...); same.Run() == nil || !strings.Contains(log.String(), "already active in process") {
		t.Errorf("the same inputs were not refused: %s", log)
	}
	second := start("b", "c")
	harness.Poll(t, 20*time.Second, "the second invocation names the holder of b", func() string {
		if log := second.Log.String(); !strings.Contains(log, "Waiting for process") {
			return "stderr: " + log
		}
		return ""
	})
	second.Signal(syscall.SIGINT)
	second.Wait(harness.DownTimeout)
	r.write(t, "free")
	first.Wait(harness.DownTimeout)
	// The first invocation has forgotten b, and must have kept c.
	last, out, log := r.command(append([]string{"c", "--resume"}, command...)...)
	if err := last.Run(); err != nil || first.Out.String() != "a\nb\n" || out.String() != "c\n" || r.logLines() != "a,b,c" {
		t.Errorf("%v; printed %q and %q, started %s\n%s", err, first.Out.String(), out, r.logLines(), log)
	}
}
