//go:build linux

package setup

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

func TestDeploy_onlyAnUnusableKeyEndsTheWaitForSSH(t *testing.T) {
	t.Parallel()

	// Attempt N at ssh fails with argument N as its stderr. The attempt after the last argument succeeds.
	const script = `set -eu
here=scripts
. $here/lib.sh
. $here/setup/nodes.sh
state=/state tmp=$TMPDIR operator=203.0.113.7/32 node_group=sg-1 pause=0 patience=3 attempt=0
printf '%s\r\n' "$@" >"$tmp/errors"
failed() { say "$1"; exit 1; }
remote() {
	attempt=$((attempt + 1))
	! sed -n "${attempt}p" "$tmp/errors" | tr '|' '\n' | grep . >&2
}
trap 'say "attempts: $attempt"' EXIT
survey a`
	const (
		refused = "ssh: connect to host 192.0.2.1 port 22: Connection refused"
		denied  = "admin@192.0.2.1: Permission denied (publickey)."
	)
	for _, row := range []struct {
		name   string
		errors []string // "|" separates lines
		code   int
		want   []string
	}{
		{"booting node", []string{refused, denied}, 0, []string{"last error: " + refused + "\n", "last error: " + denied + "\n", "attempts: 3"}},
		{"unreachable node", []string{refused, refused, refused}, 1, []string{"pass --ssh-cidr", "attempts: 3"}},
		{"readable key", []string{`Load key "/state/ssh_key": bad permissions|` + denied}, 1, []string{"cannot use /state/ssh_key", "attempts: 1"}},
		{"damaged key", []string{refused, `Load key "/state/ssh_key": error in libcrypto|` + denied}, 1, []string{"cannot use /state/ssh_key", "attempts: 2"}},
		{"damaged key in ssh's config", []string{`Load key "/home/ann/.ssh/old": invalid format|` + denied}, 0, []string{"last error: " + denied, "attempts: 2"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-c", script, "setup.sh"}, row.errors...)...)
			cmd.Dir = jobstest.Path()
			cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + t.TempDir()}
			out, _ := cmd.CombinedOutput() // the exit code is checked below
			wantRun(t, scriptRun{code: cmd.ProcessState.ExitCode(), out: string(out)}, row.code, row.want...)
		})
	}
}

// Without IdentitiesOnly, ssh first offers the agent's keys, and sshd disconnects after six.
func TestDeploy_sshOffersOnlyTheDeploymentsKey(t *testing.T) {
	t.Parallel()
	files := []string{"web/docs/aws.md"}
	for _, name := range deployScripts(t) {
		files = append(files, "scripts/"+name)
	}

	login := regexp.MustCompile(`.*\b(ssh|scp) .*-i .*`)
	for _, file := range files {
		for _, line := range login.FindAllString(harness.ReadText(t, jobstest.Path(file)), -1) {
			if !strings.Contains(line, "-o IdentitiesOnly=yes") {
				t.Errorf("%s: got %q, want it with -o IdentitiesOnly=yes", file, line)
			}
		}
	}
}

// ssh splits the value of UserKnownHostsFile at blanks.
func TestDeploy_sshKeepsHostKeysInAStateFolderWithASpace(t *testing.T) {
	t.Parallel()
	harness.Need(t, false, "ssh")

	// With -G, ssh prints its options and does not connect.
	const script = `set -eu
. scripts/setup/nodes.sh
ssh_user=admin
node_field() { echo localhost; }
ssh() { command ssh -F /dev/null -G "$@"; }
remote a`
	const state = "/my  state" // ssh prints a list with single spaces
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Dir = jobstest.Path()
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "state=" + state}
	wantRun(t, runCommand(t, cmd), 0, "userknownhostsfile "+state+"/known_hosts\n")
}
