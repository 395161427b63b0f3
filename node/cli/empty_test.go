package cli

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/cli/internal/term"
)

// checkLine applies checkGuardFlags to a line in which EMPTY stands for an empty word.
func checkLine(t *testing.T, line string) error {
	t.Helper()
	app := testApp()
	args, err := reorderArgs(app, wordsOf(line))
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return checkGuardFlags(app, args)
}

func wordsOf(line string) []string {
	return strings.Split("workmanager "+strings.ReplaceAll(line, "EMPTY", ""), " ")
}

func TestGuardFlag_emptyValueIsRefused(t *testing.T) {
	for command, flags := range guardFlags {
		for _, flag := range flags {
			if !slices.Contains(commandsWithFlag(flag, testApp().Commands, ""), command) {
				t.Errorf("%s has no --%s", command, flag)
			}
			for _, form := range []string{"COMMAND --FLAG EMPTY", "COMMAND file -FLAG=", "--FLAG EMPTY COMMAND"} {
				line := strings.NewReplacer("COMMAND", command, "FLAG", flag).Replace(form)
				if err := checkLine(t, line); err == nil || !strings.Contains(err.Error(), "--"+flag+" is empty") {
					t.Errorf("%s: got error %v, want a refusal of the flag", line, err)
				}
			}
		}
	}
}

func TestGuardFlag_onlyAnEmptyVariableMeansNoKeys(t *testing.T) {
	t.Setenv("WORKMANAGER_KEYS", "")
	for line, want := range map[string]int{"node --check --keys=": term.ExitUsage, "node --check": term.ExitDone} {
		if code, _, stderr := runLine(t, line); code != want {
			t.Errorf("%s: got exit code %d and %q, want %d", line, code, stderr, want)
		}
	}
}

func TestGuardFlag_otherEmptyValuesAreAccepted(t *testing.T) {
	t.Setenv("WORKMANAGER_KEY", "")
	t.Setenv("WORKMANAGER_KEYS", "")
	for _, line := range []string{
		"node --gossip EMPTY", "results --after EMPTY", "verify --token EMPTY --ca EMPTY", "verify --key= --key k",
		"enqueue --label --key=", "enqueue -- --key=", "run file -- program --halt EMPTY", "parallel run --halt=",
	} {
		if err := checkLine(t, line); err != nil {
			t.Errorf("%s: %v", line, err)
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
