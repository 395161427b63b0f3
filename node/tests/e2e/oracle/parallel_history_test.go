//go:build linux

package oracle

import (
	"fmt"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestParallel_resumeFailedWithoutJobLogUsesTheHistory(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	s := newShellSession(t, harness.Binary)
	// A job fails while the file bad.VALUE exists. The last line of stdout lists the jobs that have run.
	line := func(setup, flags, values string) string {
		return fmt.Sprintf(`: >ran; %s parallel -kj1 %s 'echo {} >>ran; echo out {}; test ! -e bad.{}' ::: %s; echo $? $(cat ran)`, setup, flags, values)
	}
	const all = "out a\nout b\nout c\n"
	s.expect(t, line("touch bad.b bad.c;", "--resume-failed", "a b c"), all+"2 a b c\n", 0, "no earlier run")
	s.expect(t, line("", "", "x"), "out x\n0 x\n", 0, "")
	s.expect(t, line("rm bad.b;", "--resume-failed", "a b c"), all+"1 b c\n", 0, "")
	s.expect(t, line("rm bad.c;", "--resume-failed", "a b c"), all+"0 c\n", 0, "")
	s.expect(t, line("", "--resume-failed", "a b c"), all+"0\n", 0, "")
	s.expect(t, line("WORKMANAGER_HISTORY=0", "--resume-failed", "a b c"), all+"0 a b c\n", 0, "WORKMANAGER_HISTORY=0")
	s.expect(t, line("", "--resume", "a b c"), all+"0 a b c\n", 0, "")
	// A halted run has not reached c, so the earlier success of c does not count.
	s.expect(t, line("touch bad.b;", "--halt soon,fail=1", "a b c"), "out a\nout b\n1 a b\n", 0, "this job failed")
	s.expect(t, line("rm bad.b;", "--resume-failed", "a b c"), all+"0 b c\n", 0, "")
	s.expect(t, line("", "--resume-failed --results r", "a"), "0 a\n", 0, "repeats successful jobs")
}

func TestParallel_envParallelPassesUnexportedState(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const script = `. "$0"; d=$(printf %070000d 0); alias al="echo alias"; env_parallel --env d,al "al \${#d}/{}" ::: a; exit`
	for _, shell := range []string{"bash", "dash", "zsh"} {
		t.Run(shell, func(t *testing.T) {
			harness.Need(t, false, shell, "env_parallel")
			s := newShellSession(t, harness.Binary)
			s.expect(t, fmt.Sprintf(`%s -c '%s' "$(command -v env_parallel).%[1]s"`, shell, script), "alias 70000/a\n", 0, "")
		})
	}
}
