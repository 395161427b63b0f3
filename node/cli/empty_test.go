package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/cli/internal/term"
)

// checkLine applies checkGuardFlags to a line in which EMPTY stands for an empty word.
func checkLine(t *testing.T, line string) (stderr string, err error) {
	t.Helper()
	app := testApp()
	args, err := reorderArgs(app, wordsOf(line))
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	var log bytes.Buffer
	err = checkGuardFlags(&term.Terminal{Stderr: &log}, app, args)
	return log.String(), err
}

func wordsOf(line string) []string {
	return strings.Split("workmanager "+strings.ReplaceAll(line, "EMPTY", ""), " ")
}

func TestGuardFlag_emptyValueIsReported(t *testing.T) {
	for command, flags := range guardFlags {
		for _, flag := range flags {
			if !slices.Contains(commandsWithFlag(flag, testApp().Commands, ""), command) {
				t.Errorf("%s has no --%s", command, flag)
			}
			for _, form := range []string{"COMMAND --FLAG EMPTY", "COMMAND file -FLAG=", "--FLAG EMPTY COMMAND"} {
				line := strings.NewReplacer("COMMAND", command, "FLAG", flag).Replace(form)
				report, err := checkLine(t, line)
				if err != nil {
					report = err.Error()
				}
				if !strings.Contains(report, "--"+flag+" is empty") || (err != nil) != (command == "verify") {
					t.Errorf("%s: got %q and error %v, want a report of the flag, as an error only for verify", line, report, err)
				}
			}
		}
	}
}

func TestGuardFlag_warningJoinsAJSONError(t *testing.T) {
	for _, line := range []string{"token create --worker=", "enqueue --key=", "pull --key=", "schedule set --zone="} {
		_, _, stderr := runLine(t, line+" -o json --nosuch")
		var got struct {
			Error    struct{ Code string }
			Warnings []string
		}
		if err := json.Unmarshal([]byte(stderr), &got); err != nil || got.Error.Code != "usage" || len(got.Warnings) != 1 {
			t.Errorf("%s: got %q, want one JSON document with an error and a warning", line, stderr)
		}
	}
}

func TestGuardFlag_nodeLogsTheWarning(t *testing.T) {
	code, _, stderr := runLine(t, "node --check --keys=")
	if code != 0 || !strings.Contains(stderr, `"level":"WARN","msg":"--keys is empty`) {
		t.Errorf("got exit code %d and %q, want 0 and a warning", code, stderr)
	}
}

func TestGuardFlag_otherEmptyValuesAreQuiet(t *testing.T) {
	t.Setenv("WORKMANAGER_KEY", "")
	t.Setenv("WORKMANAGER_KEYS", "")
	for _, line := range []string{
		"node --gossip EMPTY", "results --after EMPTY", "verify --token EMPTY --ca EMPTY", "verify --key= --key k",
		"enqueue --label --key=", "enqueue -- --key=", "run file -- program --halt EMPTY", "parallel run --halt=",
	} {
		if stderr, err := checkLine(t, line); stderr != "" || err != nil {
			t.Errorf("%s: got %q and error %v, want neither", line, stderr, err)
		}
	}
}

func TestVerify_emptyValueIsRefused(t *testing.T) {
	const id = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
	claim := " -n 5 --value " + strings.Repeat("0", 128)
	for _, line := range []string{
		"EMPTY" + claim, "EMPTY file" + claim, id + " EMPTY", id + " file --receipt EMPTY",
		"--receipt r --key EMPTY", "--receipt r EMPTY", "--receipt r EMPTY file", "--receipt r --job EMPTY file",
	} {
		var out bytes.Buffer
		code := Main(t.Context(), wordsOf("verify --node "+jobstest.ReserveAddr(t)+" "+line), nil, &out, &out)
		if code != term.ExitUsage || !strings.Contains(out.String(), "is empty") {
			t.Errorf("verify %s: got exit code %d and %q, want a refusal", line, code, &out)
		}
	}
}

func TestGuardFlag_warningJoinsTheSummaryOfARun(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	jobstest.Check(t, os.WriteFile("file", nil, 0o600))

	out, err := exec.CommandContext(t.Context(), "workmanager", "run", "--halt=", "-o", "json", "file", "--", "cat").CombinedOutput()
	var got struct{ Warnings []string }
	if err != nil || json.Unmarshal(out, &got) != nil || !strings.Contains(strings.Join(got.Warnings, ""), "--halt is empty") {
		t.Errorf("got %q and error %v, want one JSON document with the warning", out, err)
	}
}
