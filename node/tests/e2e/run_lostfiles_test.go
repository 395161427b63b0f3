//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestRun_filesWrittenOnAWorkerAreNotLostSilently(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n, keys, clients := harness.StartClosedNode(t, "alice")
	access := []string{"--node", "https://" + n.Addr, "--ca", filepath.Join(keys, "ca.crt"), "--token", clients["alice"].Token}
	harness.Launch(t, "worker", append([]string{harness.Binary, "worker", "--programs", "--cores", "2", "--log-format", "text"}, access...)...)
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	names := []string{"a", "b", "c", "d"}
	r.write(t, names...)
	run := func(wantCode int, args ...string) string {
		t.Helper()
		cmd, _, log := r.command(append(append(access[:len(access):len(access)], names...), args...)...)
		if err := cmd.Run(); cmd.ProcessState.ExitCode() != wantCode {
			t.Fatalf("%q: %v\n%s", args, err, log)
		}
		return log.String()
	}

	if log := run(3, "--elsewhere", "--", "cp", "{}", "{}.lost"); !strings.Contains(log, "lost: a.lost, b.lost, c.lost, d.lost") {
		t.Errorf("with --elsewhere, the summary does not name the files:\n%s", log)
	}

	// A local job waits until the worker has run one, so the worker cannot miss its turn.
	mark := filepath.Join(t.TempDir(), "mark")
	script := `case $PWD in *workmanager-job-*) touch ` + mark + `;; esac; until test -e ` + mark + `; do sleep 0.01; done; cp "$1" "$1.copy"`
	if log := run(0, "-j", "1", "--", "sh", "-c", script, "sh", "{}"); !strings.Contains(log, "the remaining jobs run on this machine") {
		t.Errorf("no notice:\n%s", log)
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(r.dir, name+".copy")); err != nil {
			t.Error(err)
		}
	}
}
