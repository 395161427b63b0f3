package cli

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"workmanager/node/cli/internal/term"
)

// With stdout and stderr on one terminal, only the outputs and the summary remain after a run.
func TestRun_terminalKeepsNoBar(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"a", "b\nc", "東京", "fails"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("in "+name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "terminal", "workmanager", "run", "a", "b\nc", "東京", "fails", "--jobs", "2", "--retries", "0", "--",
		"sh", "-c", `sleep 1; grep -v fails || { echo why >&2; exit 4; }`)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "XDG_STATE_HOME="+t.TempDir(), "WORKMANAGER_NODE=", "CI=", "TERM=xterm")
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != term.ExitJobFailed {
		t.Fatalf("%v, want exit code %d\n%s", err, term.ExitJobFailed, out)
	}
	if !regexp.MustCompile(`\[\S{24}\]  \d/4  [12] running`).Match(out) {
		t.Errorf("no progress bar in %q", out)
	}
	got := strings.Join(screenOf(string(out)), "\n")
	got = regexp.MustCompile(`in \d+(\.\d+)?s|[0-9a-f-]{36}`).ReplaceAllString(got, "*")
	got = regexp.MustCompile(`(?m)^Slowest job: .*\n`).ReplaceAllString(got, "") // a busy machine makes this a long run
	// Outputs are in input order, but the failure line may be anywhere.
	failure := "FAILED  fails  exit 4\n"
	if !strings.Contains(got, failure) {
		t.Errorf("no failure line in %s", got)
	}
	if got, want := strings.Replace(strings.Replace(got, failure, "", 1), "\nwhy\n", "\n", 1), `run sh: 4 files, 27 B, 2 slots
in a
in b
c
in 東京
3 of 4 done *: 22 B of output. 1 failed:

  fails  exit 4
      why

Run the same command again to retry the failed jobs.
Details:  workmanager job get * --node @own
`; got != want {
		t.Errorf("screen:\n%s\nwant\n%s", got, want)
	}
}

// screenOf returns the lines that text leaves on a terminal of unlimited width. It supports
// only the escape sequences of package screen.
func screenOf(text string) []string {
	lines, row, col := [][]rune{nil}, 0, 0
	for text != "" {
		switch {
		case strings.HasPrefix(text, "\x1b[J"):
			lines, text = append(lines[:row:row], lines[row][:min(col, len(lines[row]))]), text[3:]
			continue
		case strings.HasPrefix(text, "\x1b[K"):
			lines[row], text = lines[row][:min(col, len(lines[row]))], text[3:]
			continue
		case strings.HasPrefix(text, "\x1b[C"):
			col, text = col+1, text[3:]
			continue
		case strings.HasPrefix(text, "\x1b[A"):
			row, text = row-1, text[3:]
			continue
		case strings.HasPrefix(text, "\x1b[?7l"), strings.HasPrefix(text, "\x1b[?7h"):
			text = text[5:]
			continue
		}
		c := []rune(text[:min(len(text), 4)])[0]
		text = text[len(string(c)):]
		switch c {
		case '\n':
			if row, col = row+1, 0; row == len(lines) {
				lines = append(lines, nil)
			}
		case '\r':
			col = 0
		default:
			for len(lines[row]) <= col {
				lines[row] = append(lines[row], ' ')
			}
			lines[row][col] = c
			col++
		}
	}
	var out []string
	for _, line := range lines {
		out = append(out, string(line))
	}
	return out
}
