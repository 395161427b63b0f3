//go:build linux

package setup

import (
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

// writeSSHKey puts placeholders for the ssh key in a state folder.
func writeSSHKey(t *testing.T, state string) {
	t.Helper()
	harness.WriteText(t, filepath.Join(state, "ssh_key"), "private")
	harness.WriteText(t, filepath.Join(state, "ssh_key.pub"), "public")
}

func TestDeploy_preflightReportsWhatItFindsAndSavesNothing(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const (
		dry      = "--dry-run"
		existing = "cluster=abcdef\n"
		derived  = existing + "allow=10.0.0.0/8 198.51.100.9/32\nssh_cidr=198.51.100.9/32\n"

		// Cases that precede those of quotaCLI.
		noRoute   = `*route-tables*) ;;`
		free      = `*plan-state*) echo FREE ;;`
		otherKey  = `*key-pairs*) echo wm-abcdef 0 ;;`
		knownNode = `*describe-instances*Values=node*) echo a i-known stopped x x x 1 t4g.small ;;`
		otherNode = `*describe-instances*Values=node*) echo b i-other running x x x 1 t4g.small ;;`
	)
	fails := func(pattern, code string) string {
		return pattern + ") echo 'An error occurred (" + code + ")' >&2; exit 254 ;;"
	}
	partial := t.TempDir()
	harness.WriteText(t, filepath.Join(partial, "workmanager"), "")
	for _, row := range []struct {
		name, flags, settings, aws string
		tool, script               string // replaces the tool; an empty script removes it
		code                       int
		want                       string
	}{
		{name: "no go", code: 1, want: "go is not installed"},
		{name: "no go in a dry run", flags: dry, want: "warning: go is not installed"},
		{name: "no cmp", tool: "cmp", code: 1, want: "cmp is not installed"},
		{name: "old ssh", tool: "ssh", script: "echo unsupported option >&2", code: 1, want: "OpenSSH 7.6"},
		{name: "missing binary", flags: "--binaries=" + partial, code: 1, want: "amd64: no such file"},

		{name: "no route", aws: noRoute, code: 1, want: "subnet-1 is not public"},
		{name: "no route but deployed", flags: dry, settings: existing, aws: noRoute, want: "warning: default subnet subnet-2"},
		{name: "unreadable routes", flags: dry, aws: fails("*route-tables*", "UnauthorizedOperation"), want: "warning: cannot check"},
		{name: "blocked subnet", aws: `*describe-subnets*) printf 's1\tzone-a\toff\ns2\tzone-b\tblock-ingress\n' ;;`, code: 1, want: "s2 is not public"},

		{name: "other key", settings: existing, aws: otherKey + otherNode, code: 1, want: "lacks the ssh key of node b"},
		{name: "other key but known host", flags: dry, settings: existing, aws: otherKey + knownNode, want: "Starts        node a"},
		{name: "other key without nodes", flags: dry + " --cluster=abcdef", aws: otherKey + `*tag-key*) echo abcdef ;;`, want: "Removes       key pair wm-abcdef, and"},

		{name: "derived address", flags: dry, settings: derived, want: "port 22 to 203.0.113.7/32"},
		{name: "given address", flags: dry, settings: derived + "ssh_cidr_given=yes\n", want: "port 22 to 198.51.100.9/32"},
		{name: "address given to 0.8.0", flags: dry, settings: "ssh_cidr=198.51.100.9/32\n", want: "port 22 to 198.51.100.9/32"},

		{name: "disabled region", flags: "--region=af-south-1", aws: `*us-east-1) ;;` + fails("*", "InvalidClientTokenId"), code: 1, want: "af-south-1 is probably not enabled"},
		{name: "bad credentials", flags: "--region=af-south-1", aws: fails("*", "InvalidClientTokenId"), code: 1, want: "sign in again"},
		{name: "Free plan with a small quota", aws: free + `*L-1216C47A*) echo 2 ;;`, code: 1, want: "instances, or choose another --region"},
		{name: "Free plan with few types", aws: free + `*free-tier-eligible*) echo t3.micro t3.small ;;`, code: 1, want: "--node-type t3.small --types t3.small,"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			mac := newMacTools(t)
			replace := func(tool, script string) {
				file := filepath.Join(mac.path, tool)
				err := os.RemoveAll(file)
				if err == nil && script != "" {
					err = harness.WriteExecutable(file, []byte("#!/bin/sh\n"+script))
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			replace("aws", `case "$*" in `+row.aws+" *)\n"+quotaCLI+"esac\n")
			if row.tool != "" {
				replace(row.tool, row.script)
			}
			state := t.TempDir()
			writeSSHKey(t, state)
			harness.WriteText(t, filepath.Join(state, "settings"), row.settings)
			harness.WriteText(t, filepath.Join(state, "known_hosts"), "i-known ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI"+strings.Repeat("A", 43)+"\n")
			args := []string{jobstest.Path("scripts/setup.sh"), "--yes", "--state", state, "--allow-cidr", "203.0.113.7/32"}
			cmd := exec.CommandContext(t.Context(), mac.sh, append(args, strings.Fields(row.flags)...)...)
			cmd.Env = []string{"PATH=" + mac.path, "HOME=" + state, "AWS_REGION=us-east-1", "QUOTA=100"}
			out, _ := cmd.CombinedOutput() // the exit code is checked below
			wantRun(t, scriptRun{code: cmd.ProcessState.ExitCode(), out: string(out)}, row.code, row.want)
			if got := harness.ReadText(t, state, "settings"); got != row.settings {
				t.Errorf("setup saved %q", got)
			}
		})
	}
}

func TestDeploy_everyWaitNamesItsReason(t *testing.T) {
	t.Parallel()
	silentWait := regexp.MustCompile(`.*\bsleep "\$\w.*`)
	for _, name := range deployScripts(t) {
		for _, line := range silentWait.FindAllString(harness.ReadText(t, jobstest.Path("scripts", name)), -1) {
			t.Errorf("%s: use wait_for instead of %s", name, strings.TrimSpace(line))
		}
	}
}
