//go:build linux

package setup

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// loseModes gives a state folder the modes of a copy from a bucket.
func loseModes(t *testing.T, state string) {
	t.Helper()
	jobstest.Check(t, filepath.WalkDir(state, func(name string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if e.IsDir() {
			return os.Chmod(name, 0o755)
		}
		return os.Chmod(name, 0o644)
	}))
}

// wantPrivate checks that only the owner has access to a state folder, and that its binaries are executable.
func wantPrivate(t *testing.T, state string) {
	t.Helper()
	jobstest.Check(t, filepath.WalkDir(state, func(name string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}

		mode := jobstest.Must(e.Info()).Mode().Perm()
		isBinary := filepath.Dir(name) == filepath.Join(state, "bin")
		if isBinary && mode&0o100 == 0 {
			t.Errorf("%s has mode %#o, want it executable", name, mode)
		}
		if !isBinary && mode&0o077 != 0 {
			t.Errorf("%s has mode %#o, want no access for others", name, mode)
		}
		return nil
	}))
}

// In another region, or with another account's credentials, AWS lists nothing of a deployment.
// That does not prove the deployment is gone, so its keys and settings must be kept.
// TestDeploy_setupAndTeardown/elsewhere checks the same with a running deployment.
func TestDeploy_wrongRegionOrAccountKeepsState(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "awk", "ssh-keygen", "tar")
	stands, err := filepath.Abs("../testdata/deploy")
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	aws := "#!/bin/sh\ncase \"$*\" in *get-caller-identity*) printf '%s\\tarn:aws:iam::1:user/x\\n' \"$ACCOUNT\" ;; esac\n" // lists no resources
	if err := harness.WriteExecutable(filepath.Join(bin, "aws"), []byte(aws)); err != nil {
		t.Fatal(err)
	}
	const here, there = "123456789012", "210987654321"
	for _, row := range []struct {
		name, script, args, account string
		settings                    string
		code                        int
		stays                       bool
		says                        string
	}{
		{"another region", "teardown.sh", "--region eu-west-1", here, "account=" + here, 2, true, "is the state of a deployment in us-east-1"},
		{"setup in another region", "setup.sh", "--region=eu-west-1", here, "account=" + here, 2, true, "is the state of a deployment in us-east-1"},
		{"another account", "teardown.sh", "", there, "account=" + here, 1, true, "a deployment in " + here + ": set AWS_PROFILE"},
		{"setup in another account", "setup.sh", "--ssh-cidr 203.0.113.7/32", there, "account=" + here, 1, true, "a deployment in " + here + ": set AWS_PROFILE"},
		{"an account that was not kept", "teardown.sh", "", there, "", 0, true, "its AWS account is unknown"},
		{"its own", "teardown.sh", "--region us-east-1", here, "account=" + here, 0, false, "0 left of abcdef in us-east-1, account " + here},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			state := t.TempDir()
			settings := filepath.Join(state, "settings")
			if err := os.WriteFile(settings, []byte("region=us-east-1\n"+row.settings+"\ncluster=abcdef\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), jobstest.Path("scripts", row.script), append([]string{"--yes", "--state", state}, strings.Fields(row.args)...)...)
			cmd.Env = []string{"PATH=" + bin + ":" + stands + ":" + os.Getenv("PATH"), "HOME=" + state, "ACCOUNT=" + row.account}
			out, _ := cmd.CombinedOutput() // the exit code is checked below
			if code := cmd.ProcessState.ExitCode(); code != row.code || !strings.Contains(string(out), row.says) {
				t.Errorf("exit code %d, want %d and %q: %s", code, row.code, row.says, out)
			}
			if _, err := os.Stat(settings); (err == nil) != row.stays {
				t.Errorf("the settings: %v, want them to stay: %v", err, row.stays)
			}
		})
	}
}

// Flags that a node would reject, and a missing directory, are rejected before anything changes.
// The plan shows other values as they will be applied.
func TestDeploy_flags(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "awk", "ssh-keygen", "tar")
	home := t.TempDir()
	aws := `#!/bin/sh
case "$*" in
*role-region*) echo 'Unable to locate credentials.' >&2 && exit 253 ;;
*get-caller-identity*) printf '1\tarn:aws:iam::1:user/x\n' ;;
*get-account-plan-state*) case "$*" in *free-region*) echo FREE ;; esac ;;
*describe-vpcs*) echo vpc-1 ;;
*describe-route-tables*) echo igw-1 ;;
*describe-subnets*) printf 'subnet-1\tzone-a\nsubnet-2\tzone-b\n' ;;
*offerings*) for t in t4g.small c8a.large m8a.large c7a.large c8i.large c7i.large c6i.large c7i-flex.large m7i-flex.large; do printf "$t\tzone-a\n$t\tzone-b\n"; done ;;
esac
`
	if err := harness.WriteExecutable(filepath.Join(home, "aws"), []byte(aws)); err != nil {
		t.Fatal(err)
	}
	if err := harness.WriteExecutable(filepath.Join(home, "ip"), []byte("#!/bin/sh\necho '192.0.2.1 dev eth0 src 192.168.1.20 uid 0'\n")); err != nil {
		t.Fatal(err)
	}
	mac := newMacTools(t)
	scripts := jobstest.Path("scripts")
	const plan = "setup.sh --dry-run --ssh-cidr 203.0.113.7/32 "
	for _, row := range []struct {
		command string
		code    int
		says    string
	}{
		{plan + "--budget-per-day 1.2.3", 2, "must be dollars"},
		{plan + "--budget-per-day 1,5", 2, "must be dollars"},
		{plan + "--max-workers 201", 2, "from 0 to 200: 201 given"},
		{plan + "--node-workers 5000", 2, "from 0 to 4096: 5000 given"},
		{plan + "--allow-cidr 198.51.100.7/24", 0, "to 198.51.100.0/24\n"}, // normalized as AWS does
		{plan + "--allow-cidr 0.0.0.0/0 --allow-cidr 198.51.100.255/32", 0, "to 0.0.0.0/0, 198.51.100.255/32\n"},
		{plan + "--state=~/there", 0, "state in " + home + "/there\n"}, // the shell does not expand this ~
		{plan + "--state there", 0, "state in " + home + "/there\n"},
		{plan, 0, "terminates: about 5 minutes and $0.02; --no-smoke-worker"},
		{plan + "--smoke-worker --max-workers 0", 2, "but --max-workers is 0"},
		{plan + "--smoke-worker --budget-per-day 0.00", 2, "but --budget-per-day is 0"},
		{plan + "--ami debian", 2, "--ami must be an ID"},
		{plan + "--max-input-bytes 1.5gib", 0, "is limited to 1.5gib"},
		{plan + "--max-input-bytes 1,5GB", 2, "must be a size"},
		{plan + "--max-input-bytes 0", 2, "must be a size above 0"},
		{plan + "--max-input-bytes 16GiB", 2, "raise --volume-gib"},
		{plan + "--region free-region", 0, "at most 8, c7i-flex.large, m7i-flex.large\n"},
		{plan + "--region free-region --types c7i-flex.large,c8a.large", 1, "cannot launch c8a.large. The account is on AWS's Free plan"},
		{plan + "--region free-region --node-type t4g.medium", 1, "  t4g.small $0.0168/h\n"},
		{plan + "--region role-region", 1, "with a role, set AWS_EC2_METADATA_DISABLED=false"},
		{"setup.sh --yes", 2, "192.168.1.20 is a private address"},
		{"setup.sh --dry-run", 0, "setup will refuse it"},
		{"setup.sh --yes --ssh-cidr 172.31.0.9/32", 2, "172.31.0.9 is a private address"},
		{"setup.sh --yes --ssh-cidr 100.64.0.9/32", 2, "100.64.0.9 is a private address"},
		{"setup.sh --dry-run --ssh-cidr 172.32.0.9/32", 0, "port 22 to 172.32.0.9/32 while"},
		{"setup.sh --dry-run --allow-cidr 10.0.0.5/32 --allow-cidr 203.0.113.7/32", 0, "port 22 to 203.0.113.7/32 while"},
		{plan + "--allow-cidr 10.0.0.0/8", 0, "10.0.0.0/8 is private"},
		{plan + "--state=", 2, "--state must be a folder"},
		{"teardown.sh --yes --state there", 2, home + "/there: no such folder"}, // instances may still be running
		{"teardown.sh --yes", 0, "0 left: there is no deployment in " + home + "/.workmanager/prod"},
	} {
		t.Run(row.command, func(t *testing.T) {
			t.Parallel()
			args := strings.Fields(row.command)
			cmd := exec.CommandContext(t.Context(), mac.sh, append([]string{filepath.Join(scripts, args[0])}, args[1:]...)...)
			cmd.Dir = home
			cmd.Env = []string{"PATH=" + home + ":" + mac.path, "HOME=" + home, "PWD=" + home, "AWS_REGION=us-east-1"}
			out, _ := cmd.CombinedOutput() // the exit code is checked below
			if code := cmd.ProcessState.ExitCode(); code != row.code || !strings.Contains(string(out), row.says) {
				t.Errorf("exit code %d, want %d and %q: %s", code, row.code, row.says, out)
			}
		})
	}
}
