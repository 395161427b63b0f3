//go:build linux

package setup

import (
	"encoding/base64"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// What the AWS CLI prints when it cannot renew the credentials of 'aws login'.
const (
	wrongRegion    = "An error occurred (ValidationException) when calling the CreateOAuth2Token operation: The provided authorization grant is invalid, expired, revoked, or malformed"
	expiredToken   = "An error occurred (AccessDeniedException) when calling the CreateOAuth2Token operation: The refresh token has expired."
	expiredSession = "Your session has expired. Please reauthenticate using 'aws login'."
	renewalDenied  = "Unable to create or refresh login credentials due to insufficient permissions. You may be missing permission for the 'signin:CreateOAuth2Token' action."
)

// loginCLI wraps the AWS CLI $NEXT_AWS with a login in $LOGIN_REGION. Like version 2.36, it renews the
// credentials in the region of the command, and fails with $REFUSAL unless that is the login's. Renewed
// credentials last for one call. The login ends at the first call that matches $LOGIN_ENDS.
const loginCLI = `#!/bin/sh
case "$*" in
'configure get region') echo "$PROFILE_REGION"; exit ;;
'configure get source_profile') echo "$SOURCE_PROFILE"; exit ;;
$LOGIN_ENDS) : >"$0.ended" ;;
esac
if [ ! -f "$0.ended" ]; then
	case " $* " in *" --region $LOGIN_REGION "*) echo yes >"$0.renewed"; exit ;; esac
	if [ -s "$0.renewed" ]; then : >"$0.renewed"; exec "$NEXT_AWS" "$@"; fi
fi
case "$*" in *--page-size*) echo page-before-the-renewal ;; esac
printf '\naws: [ERROR]: %s\n' "$REFUSAL" >&2
exit 254
`

// writeLoginCache returns a cache folder of the AWS CLI with a login in a region.
func writeLoginCache(t *testing.T, region string) string {
	t.Helper()
	claims := `{"sub":"arn:aws:iam::123456789012:user/a?b>c~","iss":"https://` + region + `.signin.aws.amazon.com/signin"}`
	idToken := "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".c2ln"

	dir := t.TempDir()
	harness.WriteText(t, filepath.Join(dir, "0123.json"), `{"refreshToken": "a.b.c", "idToken": "`+idToken+`", "dpopKey": "key"}`)
	return dir
}

func TestDeploy_loginIsRenewedOrExplained(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const (
		renewed = "0 left of abcdef"
		login   = ": aws login --region eu-west-1"
	)
	for _, row := range []struct {
		name string
		env  []string
		code int
		want string
	}{
		{"region of the token", []string{"AWS_LOGIN_CACHE_DIRECTORY=" + writeLoginCache(t, "eu-north-1"), "PROFILE_REGION=us-east-2"}, 0, renewed},
		{"region of the profile", []string{"PROFILE_REGION=eu-north-1", "AWS_REGION=us-east-2"}, 0, renewed},
		{"region of the environment", []string{"PROFILE_REGION=us-east-2", "AWS_DEFAULT_REGION=eu-north-1"}, 0, renewed},
		{"unknown region", nil, 1, login + "\n"},
		{"named profile", []string{"AWS_PROFILE=my work"}, 1, login + ` --profile 'my work'` + "\n"},
		{"profile of a role", []string{"AWS_PROFILE=role", "SOURCE_PROFILE=me"}, 1, login + " --profile me\n"},
		{"expired token", []string{"REFUSAL=" + expiredToken}, 1, login + "\n"},
		{"expired session", []string{"REFUSAL=" + expiredSession}, 1, login + "\n"},
		{"renewal denied", []string{"REFUSAL=" + renewalDenied}, 1, "lack a permission"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			mac := newMacTools(t)
			aws, next := filepath.Join(mac.path, "aws"), filepath.Join(mac.path, "next")
			jobstest.Check(t, os.RemoveAll(aws))
			jobstest.Check(t, harness.WriteExecutable(aws, []byte(loginCLI)))
			jobstest.Check(t, harness.WriteExecutable(next, []byte("#!/bin/sh\ncase $* in *get-caller-identity*) echo 1 arn ;; esac\n")))

			home := t.TempDir()
			cmd := exec.CommandContext(t.Context(), mac.sh, jobstest.Path("scripts/teardown.sh"), "--dry-run", "--cluster=abcdef", "--region=eu-west-1")
			cmd.Env = append([]string{"PATH=" + mac.path, "HOME=" + home, "NEXT_AWS=" + next, "LOGIN_REGION=eu-north-1", "REFUSAL=" + wrongRegion}, row.env...)
			out, _ := cmd.CombinedOutput() // the exit code is checked below

			wantRun(t, scriptRun{code: cmd.ProcessState.ExitCode(), out: string(out)}, row.code, row.want)
		})
	}
}

// The account allows one region, and the login is in another. No run gets as far as a launch.
func TestDeploy_newSignUp(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	d.account.deniesOtherRegions = true
	p := d.place("one")
	setup := func(args ...string) scriptRun {
		return d.run(t, p, "setup.sh", append(args, "--yes", "--ssh-cidr=203.0.113.7/32")...)
	}
	isSSHOpen := func() bool {
		return slices.Contains(d.rules(t, p.setting(t, "cluster")), "node in tcp 22 203.0.113.7/32")
	}

	t.Run("policy denies the region", func(t *testing.T) {
		wantRun(t, setup("--region=us-east-2"), 1, "A service control policy", "in us-east-2", "as --region.", "organization's administrator")
	})

	bin, _, _ := strings.Cut(d.path, ":")
	next, err := exec.LookPath(filepath.Join(bin, "aws"))
	if err != nil {
		next = jobstest.Must(exec.LookPath("aws"))
	}
	path := d.path
	d.env = append(d.env, "NEXT_AWS="+next, "LOGIN_REGION=eu-north-1", "REFUSAL="+wrongRegion, "AWS_LOGIN_CACHE_DIRECTORY="+writeLoginCache(t, "eu-north-1"))
	logIn := func(endsAt string) {
		dir := t.TempDir()
		jobstest.Check(t, harness.WriteExecutable(filepath.Join(dir, "aws"), []byte(loginCLI)))
		d.path = dir + ":" + path
		d.env = append(d.env, "LOGIN_ENDS="+endsAt)
	}

	// The login ends right after port 22 has been opened.
	logIn("*security-group-egress*")
	wantRun(t, setup(), 1, "step 4/10", "aws login --region us-east-1\n", "port 22 of the nodes may still be open", "cannot be listed")
	if !isSSHOpen() {
		t.Error("got port 22 closed, want it open")
	}

	// Setup also renews the login when it cleans up after another error.
	logIn("")
	d.proxy.refuse(map[string]string{"CreateRole": "AccessDenied"})
	wantRun(t, setup(), 1, "step 5/10", "lack a permission")
	if isSSHOpen() {
		t.Error("got port 22 open, want it closed")
	}

	logIn("*delete-security-group*")
	r := d.run(t, p, "teardown.sh", "--yes")
	wantRun(t, r, 1, "aws login --region us-east-1\n")
	if strings.Contains(r.out, "waiting for AWS to allow") {
		t.Errorf("got a wait after the login has ended, want none: %s", r)
	}

	logIn("")
	wantRun(t, d.run(t, p, "teardown.sh", "--yes"), 0, "0 left")
	if got := d.everything(t); len(got) > 0 {
		t.Errorf("got %v after teardown, want nothing", got)
	}
}
