package runner_test

import (
	"os"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	. "workmanager/node/runner"
)

// leavesChildren is a script with two children that hold neither stdout nor stderr. One writes a file
// after the script has exited, and the other does not end.
const leavesChildren = `exec >/dev/null 2>&1; (while kill -0 $$; do sleep 0.01; done; echo late >late) & sleep 600 &`

func TestRun_waitsForTheProcessGroupAndFailsIfItKills(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		m.run(t, 1, Config{Inputs: abc[:1], Retries: 2}, "sh", "-c", leavesChildren)
		m.expect(t, "", "FAILED a: killed sleep (pid ", "make the program wait for its children", "!retry", "!warning")
		expectFile(t, "late", "late\n")
	})
}

func TestRun_stdinMayOnlyGrow(t *testing.T) {
	m := newTestbed(t)
	testChangingStdin(t, m, func(t *testing.T, failed int, cfg Config, script string) Summary {
		return m.run(t, failed, cfg, "sh", "-c", script)
	})
}

func testChangingStdin(t *testing.T, m *testbed, run func(t *testing.T, failed int, cfg Config, script string) Summary) {
	// afterReading returns a script that copies its stdin, and then runs a command in the user's directory.
	afterReading := func(command string) string { return "cat; cd '" + jobstest.Must(os.Getwd()) + "'; " + command }
	expectWarning := func(t *testing.T, sum Summary, want string) {
		t.Helper()
		if len(sum.Doubts) != 1 || !strings.Contains(sum.Doubts[0], want) {
			t.Fatalf("got the warnings %q, want only %q", sum.Doubts, want)
		}
	}
	for name, cfg := range map[string]Config{"key": {Key: "growing"}, "update": {Update: true}} {
		m.test(t, "a growing stdin warns each time under "+name, func(t *testing.T) {
			cfg.Inputs, cfg.Out = abc[:1], "{}.out"
			script := afterReading("echo more >>a")
			for _, want := range []string{"a\n", "a\nmore\n"} {
				expectWarning(t, run(t, 0, cfg, script), "a grew while its job ran")
				expectFile(t, "a.out", want)
			}
			if cfg.Key != "" {
				writeFile(t, "a", "a\n")
				expectWarning(t, run(t, 0, cfg, script), "its input changed while its job ran")
			}
		})
	}
	m.test(t, "any other change of stdin fails", func(t *testing.T) {
		for _, change := range []string{": >a", "echo a longer text >a", "touch -t 200001010000 a"} {
			writeFile(t, "a", "a\n")
			run(t, 1, Config{Inputs: abc[:1]}, afterReading(change))
			m.expect(t, "", "the file changed while the program read it")
		}
	})
}
