//go:build linux

package setup

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// helpFlag matches a definition in a script's help: the flag, and its opposite or the first letter of its value.
var helpFlag = regexp.MustCompile(`(?m)^  (--[a-z-]+)(?:, (--[a-z-]+))?( [A-Z])?`)

// TestDeploy_missingValueNeverDropsGuardSilently gives each flag in the scripts' help what an empty variable leaves of its value.
func TestDeploy_missingValueNeverDropsGuardSilently(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const refused, quiet = "refused", "quiet"

	// The default state folder has a deployment. A script ends at its first call to AWS.
	home := t.TempDir()
	settings := "cluster=abcdef\nregion=us-east-1\nallow=203.0.113.7/32\nssh_cidr=203.0.113.7/32\nssh_cidr_given=yes\n"
	jobstest.Check(t, os.WriteFile(filepath.Join(home, "settings"), []byte(settings), 0o600))
	jobstest.Check(t, harness.WriteExecutable(filepath.Join(home, "aws"), []byte("#!/bin/sh\necho AWS was called >&2\nexit 1\n")))
	for _, tool := range []string{"go", "ssh", "scp", "ssh-keygen"} {
		jobstest.Check(t, os.Symlink("aws", filepath.Join(home, tool)))
	}

	check := func(want, script string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), jobstest.Path("scripts/"+script), append([]string{"--yes"}, args...)...)
		cmd.Dir = home
		cmd.Env = []string{"PATH=" + home + ":/usr/bin:/bin", "HOME=" + home, "WORKMANAGER_STATE=" + home}
		b, _ := cmd.CombinedOutput() // the exit code is checked below
		out := string(b)

		flag := strings.TrimSuffix(args[0], "=")
		got := "another failure"
		switch calledAWS := strings.Contains(out, "AWS was called"); {
		case calledAWS:
			got = quiet
		case cmd.ProcessState.ExitCode() == 2 && strings.HasPrefix(out, script+": "+flag):
			got = refused
		}
		if got != want {
			t.Errorf("%s %q: got %s, want %s: %s", script, args, got, want, out)
		}
	}

	for script, ifEmpty := range map[string]map[string]string{
		"teardown.sh": {"--state": refused, "--cluster": refused},
		"setup.sh": {
			"--state": refused, "--allow-cidr": refused, "--subnets": refused, "--set": refused,
			"--budget-per-day": refused, "--max-workers": refused, "--kms-key": refused, "--instance-profile": refused, "--cluster": refused,
			"--ami": refused, "--region": refused,
		},
	} {
		flags := []string{"-h", "--help", "-y", "--region=", "--region=us-east-1"}
		help := harness.OutputIn(t, home, `"$1" --help`, jobstest.Path("scripts/"+script))
		for _, m := range helpFlag.FindAllStringSubmatch(help, -1) {
			flag, opposite, hasValue := m[1], m[2], m[3] != ""
			flags = append(flags, strings.Fields(flag+" "+opposite)...)
			if !hasValue {
				continue
			}

			check(cmp.Or(ifEmpty[flag], quiet), script, flag, "")
			delete(ifEmpty, flag)
			check(refused, script, flag)
			for _, value := range []string{"--dry-run", " ", ", ,"} {
				check(refused, script, flag, value)
			}
		}
		if len(ifEmpty) > 0 {
			t.Errorf("the help of %s lacks %v", script, ifEmpty)
		}

		for _, flag := range flags {
			jobstest.Check(t, os.MkdirAll(filepath.Join(home, flag), 0o700)) // or else teardown refuses it as a missing folder
			check(refused, script, "--state", flag)
		}
	}

	check(refused, "teardown.sh", "--cluster=")
	check(refused, "setup.sh", "--budget-per-day=")
	check(refused, "setup.sh", "--allow-cidr=", "--allow-cidr=")
	check(quiet, "setup.sh", "--allow-cidr=", "--allow-cidr=198.51.100.0/24")
	check(quiet, "setup.sh", "--allow-cidr", "none")
	check(quiet, "setup.sh", "--set", "--min-workers=")
}
