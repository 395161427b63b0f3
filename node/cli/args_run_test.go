package cli

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/run"
)

// runLine runs a command line in this process.
func runLine(t *testing.T, line string) (code int, stdout, stderr string) {
	t.Helper()
	var out, log bytes.Buffer
	code = Main(t.Context(), append([]string{"workmanager"}, strings.Fields(line)...), strings.NewReader(""), &out, &log)
	return code, out.String(), log.String()
}

func TestArguments_neverExitZeroWithoutRunning(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct {
		line, file string // the file exists beside f
		code       int
		want       string
	}{
		{"run -v f -- cat", "", 2, "./-v"},
		{"run f --version -- cat", "", 2, "would only print the version"},
		{"-v run f -- cat", "", 2, "would only print the version"},
		{"run -h f -- cat", "", 2, "./-h"},
		{"--help run f -- cat", "", 2, "would only print the help"},
		{"enqueue -v", "", 2, "./-v"},
		{"node -v", "", 2, "remove -v"},
		{"job cancel --version x", "", 2, "would only print the version"},
		{"run -V f -- cat", "-V", 2, "./-V"},
		{"run --help f -- cat", "--help", 2, "./--help"},
		{"run --dry-run f -- cat", "--dry-run", 2, "for the flag write --dry-run=true"},
		{"run -q f -- cat", "-q", 2, "-q is ambiguous"},
		{"run -j4 f -- cat", "-j4", 2, "./-j4"},
		{"run --out f f -- cat", "--out", 2, "--out=VALUE"},
		{"run f -- f -- cat", "--", 2, "./--"},
		{"enqueue -h f -n 5", "-h", 2, "./-h"},
		{"run --dry-run=true ./--dry-run -- cat {}", "--dry-run", 0, "cat ./--dry-run"},
		{"run --dry-run -I@ -j4 -q f -- cat -v @ {}", "-v", 0, "cat -v f"},
		{"run --help", "--help", 0, "USAGE"},
		{"node --version", "", 0, "workmanager version"},

		{"run -P 4 f -- cat", "", 2, "use --jobs"},
		{"run -P4 f -- cat", "", 2, "use --jobs"},
		{"run --max-procs=4 f -- cat", "", 2, "use --jobs"},
		{"run -j50% f -- cat", "", 2, "whole number"},
		{"run --timeout 5 f -- cat", "", 2, "use --job-timeout"},
		{"run -a f -- cat", "", 2, "--lines FILE"},
		{"run -k f -- cat", "", 2, "order of the inputs"},
		{"run -n1 f -- cat", "", 2, "one input"},
		{"run --resume-failed f -- cat", "", 2, "the same command retries"},
		{"run cat ::: a b", "", 2, "run a b -- COMMAND {}"},
		{"run -- cat {} :::: f", "", 2, "--lines FILE"},
		{"run --dry-run f -- echo ::: {}", "", 0, ":::"},
	} {
		t.Run(tc.line, func(t *testing.T) {
			t.Chdir(t.TempDir())
			t.Setenv("XDG_STATE_HOME", t.TempDir())
			for _, name := range strings.Fields("f " + tc.file) {
				if err := os.WriteFile(name, nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			code, got, stderr := runLine(t, tc.line)
			if tc.code != 0 {
				got = stderr
			}
			if code != tc.code || !strings.Contains(got, tc.want) {
				t.Errorf("exit code %d, want %d and %q in:\n%s\nstderr: %s", code, tc.code, tc.want, got, stderr)
			}
		})
	}
}

func TestParallelFlagHints_nameNoFlagOfRun(t *testing.T) {
	flags := find(testApp().Commands, run.Name).Flags
	for _, c := range parallelFlagHints {
		for name := range strings.FieldsSeq(c.flags) {
			if name != "j" && lookup(flags, name) != unknownFlag {
				t.Errorf("run has the flag %s, so its hint is outdated", withDashes(name))
			}
		}
	}
}
