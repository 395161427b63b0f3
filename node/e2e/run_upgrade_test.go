package e2e

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// A job fails under commit fdbaff2, and this build finishes the run: first the failed job alone,
// and then all jobs.
func TestRun_resumesARunOfTheFirstRelease(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, "fdbaff2")
	for name, tc := range map[string]struct {
		flags  []string
		stdout string
	}{
		"stdout": {nil, "a\nb c\nlast\n"},
		"files":  {[]string{"--out", "{}.out"}, ""},
		"key":    {[]string{"--key", "daily"}, "a\nb c\nlast\n"},
	} {
		t.Run(name, func(t *testing.T) {
			r := runner{dir: t.TempDir(), state: t.TempDir()}
			all := []string{"a", "b c", "last"}
			r.write(t, all...)
			invoke := func(program string, names ...string) (stdout, stderr string, err error) {
				// The released build does not quote the name "b c".
				cmd, out, log := r.command(slices.Concat(names, tc.flags, []string{"--retries", "0", "--", "sh", "-c", `echo {} >>log; test "{}" != last || test -e free && echo {}`})...)
				cmd.Path = program
				err = cmd.Run()
				return out.String(), log.String(), err
			}
			if _, log, err := invoke(released, all...); err == nil || err.(*exec.ExitError).ExitCode() != 3 {
				t.Fatalf("the released build: %v\n%s", err, log)
			}
			r.write(t, "free")
			if _, log, err := invoke(binary, "last"); err != nil {
				t.Fatalf("one file alone: %v\n%s", err, log)
			}
			out, log, err := invoke(binary, all...)
			if err != nil || !strings.HasPrefix(r.logLines(), "a,b c,last") || tc.stdout != "" && out != tc.stdout {
				t.Errorf("%v; printed %q and started %s\n%s", err, out, r.logLines(), log)
			}
		})
	}
}
