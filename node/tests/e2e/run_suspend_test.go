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

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestRun_ctrlZStopsPrograms(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, true, "ps")
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	first, out, log := r.command("--lines", "--", "sh", "-c", "echo $$ >>pids; until [ -e go ]; do sleep 0.05; done; cat")
	first.Stdin, first.SysProcAttr = strings.NewReader("one\n"), &syscall.SysProcAttr{Setpgid: true}
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	defer first.Process.Kill()
	var program []byte
	harness.Poll(t, 20*time.Second, "the program runs", func() string {
		if program, _ = os.ReadFile(filepath.Join(r.dir, "pids")); len(program) == 0 {
			return "no process ID"
		}
		return ""
	})
	if err := first.Process.Signal(syscall.SIGTSTP); err != nil {
		t.Fatal(err)
	}
	for _, pid := range []string{fmt.Sprint(first.Process.Pid), strings.TrimSpace(string(program))} {
		harness.Poll(t, 20*time.Second, "process "+pid+" is stopped", func() string {
			// A shell is in state D if its child was stopped before the exec.
			if state, _ := exec.Command("ps", "-o", "state=", "-p", pid).Output(); !strings.ContainsAny(string(state), "TD") {
				return "state " + string(state)
			}
			return ""
		})
	}

	second, secondOut, secondLog := r.command("--lines", "--", "cat")
	second.Stdin = strings.NewReader("two\n")
	defer time.AfterFunc(30*time.Second, func() { _ = first.Process.Kill() }).Stop() // ends a hang
	if err := second.Run(); err != nil || secondOut.String() != "two\n" {
		t.Fatalf("the second run: %v, %q\n%s", err, secondOut, secondLog)
	}

	if err := os.WriteFile(filepath.Join(r.dir, "go"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_ = first.Process.Signal(syscall.SIGCONT) // Wait reports a dead process
	err := first.Wait()
	if pids, _ := os.ReadFile(filepath.Join(r.dir, "pids")); err != nil || out.String() != "one\n" || string(pids) != string(program) {
		t.Errorf("the first run: %v, %q, programs %q\n%s", err, out, pids, log)
	}
}

func TestRun_worksWhereFlockFails(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, true, "strace")
	if out, err := exec.Command("strace", "-o", os.DevNull, "true").CombinedOutput(); err != nil {
		t.Skipf("unsupported: strace cannot trace: %v: %s", err, out)
	}
	cmd := exec.CommandContext(t.Context(), "strace", "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=flock", "-e", "inject=flock:error=ENOSYS",
		"sh", "-c", `for i in 1 2 3; do seq 5 | "$0" run -q --label $i --lines -- cat >out$i & done; wait; cat out?`, harness.Binary)
	cmd.Dir, cmd.Env = t.TempDir(), append(harness.Environment(), "XDG_STATE_HOME="+t.TempDir())
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != strings.Repeat("1\n2\n3\n4\n5\n", 3) {
		t.Errorf("%v\n%s", err, out)
	}
}
