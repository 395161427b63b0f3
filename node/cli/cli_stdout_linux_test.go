package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/term"
)

// runOnFullDisk runs a command whose stdout accepts no data.
func runOnFullDisk(t *testing.T, line string) (code int, stderr string) {
	t.Helper()
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	jobstest.Check(t, err)
	defer full.Close()

	var log bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "workmanager", strings.Fields(line)...)
	cmd.Stdout, cmd.Stderr = full, &log
	_ = cmd.Run() // the caller checks the exit code
	return cmd.ProcessState.ExitCode(), log.String()
}

func TestFullStdout_lostTokenIsReportedWithAHint(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, tc := range []struct{ line, hint string }{
		{"init --out keys --node a=127.0.0.1", "delete the new keys in keys"},
		{"token create --keys keys --name x", "workmanager token revoke --keys keys "},
	} {
		if code, stderr := runOnFullDisk(t, tc.line); code != term.ExitFailed || !strings.Contains(stderr, tc.hint) {
			t.Errorf("%s: got exit code %d and %q, want a failure with the hint %q", tc.line, code, stderr, tc.hint)
		}
	}
}

func TestFullStdout_failsEveryCommandThatPrints(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)

	// Commands change the node, so the passes with and without space each get their own.
	for _, format := range []string{"", "table", "json"} {
		t.Setenv("WORKMANAGER_OUTPUT", format)
		var prints []bool
		t.Run("with_space_"+format, func(t *testing.T) {
			for _, line := range succeedingLines(t) {
				out, err := exec.CommandContext(t.Context(), "workmanager", strings.Fields(line)...).Output()
				if err != nil {
					t.Errorf("%s: %v", line, err)
				}
				prints = append(prints, len(out) > 0)
			}
		})
		if len(prints) == 0 {
			continue
		}

		t.Run("full_"+format, func(t *testing.T) {
			for i, line := range succeedingLines(t) {
				code, stderr := runOnFullDisk(t, line)
				if (code != 0) != prints[i] || strings.Contains(stderr, "no space left") != prints[i] {
					t.Errorf("%s, which has output: %v, got exit code %d and %q", line, prints[i], code, stderr)
				}
			}
		})
	}
}

// succeedingLines starts a node in a new working directory, and returns command lines that succeed there in order.
func succeedingLines(t *testing.T) []string {
	dir, addr := t.TempDir(), jobstest.ReserveAddr(t)
	t.Chdir(dir)
	t.Setenv("WORKMANAGER_NODE", addr)
	t.Setenv("XDG_STATE_HOME", dir)
	jobstest.Check(t, os.WriteFile("file", []byte("hello"), 0o600))

	node := exec.CommandContext(t.Context(), "workmanager", "node", "--listen", addr, "--gossip", "", "--data-dir", "data", "-o", "json")
	started, err := node.StdoutPipe()
	jobstest.Check(t, err)
	jobstest.Check(t, node.Start())
	t.Cleanup(func() { _ = node.Wait() }) // the context has killed it
	jobstest.Check(t, json.NewDecoder(started).Decode(new(any)))

	_, id, _ := runLine(t, "enqueue file -n 5 -o id")
	if code, _, stderr := runLine(t, "job wait "+id); code != 0 {
		t.Fatal(stderr)
	}

	var all []string
	order, lines := commandLines(t, strings.TrimSpace(id), addr)
	for _, name := range order {
		isCostly := strings.HasPrefix(name, "bench ")
		if lines[name].code == 0 && !isCostly {
			all = append(all, name+" "+lines[name].rest)
		}
	}
	return append(all, "--help", "--version", "job ls --help", "init --out keys --renew", "status --live",
		"backup --data-dir data --out -", "run file -- cat", "run file --out {}.out -- cat", "run file --dry-run -- cat",
		"run file --node= -- cat", "run file --node= --explain -- cat",
		"parallel echo ::: a", "parallel --dry-run echo ::: a", "parallel --help", "parallel --version")
}
