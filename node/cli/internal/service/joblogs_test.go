package service

import (
	"strings"
	"testing"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

func TestLogPrinter(t *testing.T) {
	parts := []api.JobLogs{
		{State: "queued", Waiting: "Queued behind 12 jobs."},
		{State: "queued", Waiting: "Queued behind 9 jobs."},
		{State: "leased", Stdout: api.LogChunk{Missing: 1000, Data: []byte("\x1b[2J\xc3")}, Stderr: api.LogChunk{Data: []byte("no\a")}},
		{State: "leased"},
		{State: "queued", Stdout: api.LogChunk{Data: []byte("\xa9")}, Error: "exit 1: no\a"},
		{State: "completed", NewAttempt: true, Stdout: api.LogChunk{Note: "stdout was deleted"}, Ended: true},
	}
	const before = "workmanager: Queued behind 12 jobs.\nworkmanager: skipped 1,000 bytes of stdout; only the end is kept\n"
	const after = "\nworkmanager: the attempt failed: exit 1: no \nworkmanager: a new attempt has started\nworkmanager: stdout was deleted\n"
	printAll := func(format string, isTerminal bool) (string, string) {
		var stdout, stderr strings.Builder
		l := logPrinter{
			ui: &term.Terminal{Stdout: &stdout, Stderr: &stderr}, format: format, follows: true,
			stdout: logStream{name: "stdout", w: &stdout, isTerminal: isTerminal}, stderr: logStream{name: "stderr", w: &stderr, isTerminal: isTerminal},
		}
		for i := range parts {
			if err := l.print(&parts[i]); err != nil {
				t.Fatal(err)
			}
		}
		l.close()
		return stdout.String(), stderr.String()
	}
	if stdout, stderr := printAll(term.FormatTable, false); stdout != "\x1b[2Jé" || stderr != before+"no\a"+after {
		t.Errorf("to pipes: %q and %q", stdout, stderr)
	}
	if stdout, stderr := printAll(term.FormatTable, true); stdout != `\x1b[2Jé` || stderr != before+`no\x07`+after {
		t.Errorf("to a terminal: %q and %q", stdout, stderr)
	}
	if stdout, stderr := printAll(term.FormatJSON, false); strings.Count(stdout, "\n") != 4 || stderr != "" {
		t.Errorf("as JSON, want a line for each change: %s%s", stdout, stderr)
	}
}
