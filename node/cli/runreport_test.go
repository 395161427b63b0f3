package cli

import (
	"errors"
	"os"
	"strings"
	"testing"

	"workmanager/node/cli/internal/term"
)

func TestReport_badFileIsRefusedBeforeAnyJob(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	if err := errors.Join(os.Mkdir("dir", 0o700), os.WriteFile("in.txt", []byte("x"), 0o600), os.WriteFile("in.html", []byte("x"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for flags, want := range map[string]string{
		"--report=":                                   "give the name of a file",
		"--report dir":                                "is a directory",
		"--report missing/r.html":                     "no such file or directory",
		"--report in.txt/r.html":                      "not a directory",
		"--report /dev/null":                          "not a regular file",
		"--report in.txt":                             "is not an HTML page",
		"--report ./in.html":                          "also an input",
		"--report r.html --joblog r.html":             "the job log",
		"--report dir/r.html --with dir":              "all jobs run again",
		"--report r.html --detach --node 127.0.0.1:1": "conflicts with --detach",
	} {
		if code, _, stderr := runLine(t, "run "+flags+" in.html -- touch ran"); code != term.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, %q; want %q", flags, code, stderr, want)
		}
	}
	if left, err := os.ReadDir("."); err != nil || len(left) != 3 {
		t.Errorf("the directory has %v, %v", left, err)
	}
}
