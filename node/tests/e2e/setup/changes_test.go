//go:build linux

package setup

import (
	"debug/elf"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// deployment is one pair of a deployer, with the actions of its operator.
type deployment struct {
	*deployer
	place
}

// setup runs setup.sh with the saved settings and the flags.
func (d deployment) setup(t *testing.T, flags ...string) scriptRun {
	t.Helper()
	return d.runBare(t, d.place, "setup.sh", append([]string{"--yes"}, flags...)...)
}

// firstFlags are those that a first setup needs on this machine.
var firstFlags = []string{"--ssh-cidr", "203.0.113.7/32", "--node-type", "t3.small", "--no-smoke-worker"}

// Shell commands for newBuild.
const (
	failsToStart = `[ "$*" != node ] || { echo 'panic: bad build' >&2; exit 2; }`
	newerSchema  = `[ "$1" != version ] || { echo '{"schema": 99}'; exit; }`

	lacksMinRetention = `case $* in 'node --help') echo '--check '; exit ;; *--min-retention*) exit 2 ;; esac`
)

// newBuild returns a folder for --binaries. Its programs run the commands, and then the real binary.
func newBuild(t *testing.T, commands ...string) string {
	t.Helper()
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\n%s\nexec '%s' \"$@\"\n", strings.Join(commands, "\n"), harness.Binary)
	arm := make([]byte, 64) // a node reads only the ELF header of the workers' binary
	copy(arm, elf.ELFMAG+"\x02\x01\x01")
	arm[16] = byte(elf.ET_EXEC)
	arm[18] = byte(elf.EM_AARCH64)
	arm[20] = byte(elf.EV_CURRENT)
	for name, content := range map[string]string{"workmanager": script, "workmanager-linux-amd64": script, "workmanager-linux-arm64": string(arm)} {
		if err := harness.WriteExecutable(filepath.Join(dir, name), []byte(content)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// root returns the folder of a node's host.
func (d deployment) root(t *testing.T, node string) string {
	t.Helper()
	host, _ := d.nodeOf(t, d.setting(t, "cluster"), node)
	return filepath.Join(d.folder, host)
}

// token returns setup's token of a role.
func (d deployment) token(t *testing.T, role string) string {
	t.Helper()
	return strings.TrimSpace(harness.ReadText(t, d.state, "keys", role+".token"))
}

// command runs a command of the binary against one node.
func (d deployment) command(t *testing.T, node, token, args string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Binary, strings.Fields(args)...)
	cmd.Env = append(harness.Environment(), "WORKMANAGER_NODE=https://"+filepath.Base(d.root(t, node))+":5000",
		"WORKMANAGER_CA="+filepath.Join(d.state, "keys/ca.crt"), "WORKMANAGER_TOKEN="+token)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// operate runs a command against node a with the operator's token, and returns its output.
func (d deployment) operate(t *testing.T, args string) string {
	t.Helper()
	out, err := d.command(t, "a", d.token(t, "operator"), args)
	if err != nil {
		t.Fatalf("%s: %v: %s", args, err, out)
	}
	return out
}

// awaitFleetPause waits until both nodes answer, and report that the fleet is paused or is not.
func (d deployment) awaitFleetPause(t *testing.T, want bool) {
	t.Helper()
	for _, node := range []string{"a", "b"} {
		harness.PollSlowly(t, 30*time.Second, fmt.Sprintf("node %s reports pause_asked=%t", node, want), func() string {
			out, err := d.command(t, node, d.token(t, "operator"), "fleet ls -o json")
			if err != nil || strings.Contains(out, `"pause_asked": true`) != want {
				return fmt.Sprint(err, out)
			}
			return ""
		})
	}
}

// wantRevoked checks that neither node has a token.
func (d deployment) wantRevoked(t *testing.T, token string) {
	t.Helper()
	for _, node := range []string{"a", "b"} {
		if tokens := harness.ReadText(t, d.root(t, node), "etc/workmanager/keys/tokens.json"); strings.Contains(tokens, strings.Split(token, "_")[2]) {
			t.Fatalf("node %s has a revoked token: %s", node, tokens)
		}
	}
}

// installed returns the binary and the settings of a node.
func (d deployment) installed(t *testing.T, node string) string {
	t.Helper()
	root := d.root(t, node)
	return harness.ReadText(t, root, "usr/local/bin/workmanager") + harness.ReadText(t, root, "etc/workmanager/node.env")
}

func wantNotReady(t *testing.T, r scriptRun, reason string) {
	t.Helper()
	wantRun(t, r, 0, "Done in", reason)
	if strings.Contains(r.out, "Ready") {
		t.Errorf("setup claims to be ready: %s", r)
	}
}

// Each subtest changes one running deployment, and all but the last end with a pair that works.
//
// Guarantee: deployment.
func TestDeploy_laterRuns(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	deployer := newDeployer(t, "us-east-1")
	deployer.mac = newMacTools(t) // without go, so a run that forgets --binaries fails
	d := deployment{deployer, deployer.place("later")}
	good := newBuild(t)
	wantRun(t, d.setup(t, append(firstFlags, "--binaries", good, "--node-workers", "1")...), 0, "Ready in")

	t.Run("binaries_are_remembered", func(t *testing.T) {
		wantRun(t, d.setup(t), 0, "binaries from "+good, "node a: no change", "node b: no change", "Ready in")
		wantRun(t, d.setup(t, "--binaries", "none"), 1, "go is not installed")
	})
	t.Run("the_default_min_retention_is_remembered", func(t *testing.T) {
		for _, node := range []string{"a", "b"} {
			if env := d.installed(t, node); !strings.Contains(env, "\nWORKMANAGER_MIN_RETENTION=24h\n") {
				t.Errorf("node %s lacks the default: %s", node, env)
			}
		}
	})
	t.Run("pauses_stay", func(t *testing.T) {
		d.operate(t, "fleet pause")
		d.operate(t, "queue pause")
		defer d.operate(t, "queue resume")
		r := d.setup(t, "--binaries", good, "--max-workers", "3", "--smoke-worker")
		wantNotReady(t, r, "the fleet stays paused")
		wantRun(t, r, 0, "node b: changed", "the queue stays paused", "the worker is tested by the first run after")
		d.awaitFleetPause(t, true)
		d.operate(t, "fleet resume")
		d.awaitFleetPause(t, false)
	})
	t.Run("an_upgrade_with_open_jobs_leaves_no_node_waiting", func(t *testing.T) {
		job := d.operate(t, "enqueue --kind later --delay 24h -o id "+filepath.Join(d.state, "settings"))
		defer d.operate(t, "job cancel "+job)
		r := d.setup(t, "--binaries", newBuild(t, ": another build"), "--no-smoke-worker")
		wantRun(t, r, 0, "node a: changed", "node b: changed", "Ready in")

		for _, node := range []string{"a", "b"} {
			harness.Poll(t, 30*time.Second, "node "+node+" has deleted its hand-over mark", func() string {
				marks, _ := filepath.Glob(filepath.Join(d.root(t, node), "var/lib/workmanager", "handed-over"))
				return strings.Join(marks, " ")
			})
			if out, err := d.command(t, node, d.token(t, "operator"), "status -o json"); err != nil || !strings.Contains(out, `"state": "current"`) {
				t.Errorf("node %s is not current: %v: %s", node, err, out)
			}
		}
	})
	t.Run("a_node_that_is_too_old_is_not_stopped", func(t *testing.T) {
		program := filepath.Join(d.root(t, "b"), "usr/local/bin/workmanager")
		jobstest.Check(t, os.Rename(program, program+".saved"))
		defer func() { jobstest.Check(t, os.Rename(program+".saved", program)) }()
		hostA := filepath.Base(d.root(t, "a"))
		pidA := d.pidOf(hostA)

		for _, version := range []string{`{"release": "0.19.0"}`, `{}`} {
			old := newBuild(t, `[ "$1" != version ] || { echo '`+version+`'; exit; }`)
			jobstest.Check(t, harness.WriteExecutable(program, []byte(harness.ReadText(t, old, "workmanager-linux-amd64"))))
			wantRun(t, d.setup(t, "--binaries", good), 1, "node b runs a release before 0.20.0")
			if d.pidOf(hostA) != pidA {
				t.Errorf("node a was restarted beside the version %s", version)
			}
		}
	})
	t.Run("a_changed_policy_is_reported", func(t *testing.T) {
		d.account.addProfile("admins", "/", "nodes")
		r := d.setup(t, "--binaries", good, "--no-smoke-worker", "--instance-profile", "admins", "--types", "c5.large")
		wantNotReady(t, r, "policy.json has changed")
		wantRun(t, r, 0, "node a is unchanged, t3.small with 16 GiB and instance profile wm-")
		if policy := harness.ReadText(t, d.state, "policy.json"); !strings.Contains(policy, `["c5.large"]`) {
			t.Errorf("policy.json lacks the new type: %s", policy)
		}
	})
	t.Run("settings_reach_the_nodes_as_text", func(t *testing.T) {
		const hosts = "*.example.com,b.example.com"
		r := d.setup(t, "--instance-profile", "none", "--budget-per-day", "0.001", "--set", "prices=c5.large=0.085", "--set", "WORKMANAGER_ALLOW_HOST="+hosts)
		wantNotReady(t, r, "--budget-per-day 0.001 has no room for a worker")
		for _, want := range []string{"\nWORKMANAGER_PRICES=c5.large=0.085\n", "\nWORKMANAGER_ALLOW_HOST=\"" + hosts + "\"\n"} {
			if env := d.installed(t, "b"); !strings.Contains(env, want) {
				t.Errorf("node.env lacks %q: %s", want, env)
			}
		}
		before := harness.ReadText(t, d.state, "settings")
		wantRun(t, d.setup(t, "--set", "min-workers=4"), 2, "--min-workers must be from 0 to --max-workers: 4 given")
		if after := harness.ReadText(t, d.state, "settings"); after != before {
			t.Errorf("a refused setting changed the saved ones from\n%s\nto\n%s", before, after)
		}
	})
	t.Run("a_setting_that_refuses_jobs_is_undone", func(t *testing.T) {
		before := d.installed(t, "a")
		hostB := filepath.Base(d.root(t, "b"))
		pidB := d.pidOf(hostB)
		wantUndone := func(r scriptRun) {
			t.Helper()
			wantRun(t, r, 1, "node a refuses new jobs", "it runs again")
			if after := d.installed(t, "a"); after != before || d.pidOf(hostB) != pidB {
				t.Errorf("node b has process %d, want %d; node a has\n%s\nwant\n%s", d.pidOf(hostB), pidB, after, before)
			}
		}
		wantUndone(d.setup(t, "--set", "max-store-bytes=20"))

		const beforeRestore = "6" // the kill point after node a has restarted
		if err := os.WriteFile(filepath.Join(d.folder, ".kill"), []byte(beforeRestore), 0o600); err != nil {
			t.Fatal(err)
		}
		wantRun(t, d.setup(t), -1)
		if out, _ := d.command(t, "a", d.token(t, "operator"), "status -o json"); !strings.Contains(out, `"writable": false`) {
			t.Fatalf("setup was not killed while node a refuses jobs: %s", out)
		}
		wantUndone(d.setup(t))
	})
	t.Run("a_build_that_does_not_start_is_undone", func(t *testing.T) {
		before := d.installed(t, "a")
		r := d.setup(t, "--binaries", newBuild(t, failsToStart), "--max-workers", "2", "--set", "max-store-bytes=")
		wantRun(t, r, 1, "node a does not start", "panic: bad build", "were restored, and it runs again")
		if after := d.installed(t, "a"); after != before {
			t.Errorf("node a has\n%s\nwant\n%s", after, before)
		}
		d.awaitFleetPause(t, false)
	})
	t.Run("a_migration_is_not_undone", func(t *testing.T) {
		r := d.setup(t, "--binaries", newBuild(t, failsToStart, newerSchema))
		wantRun(t, r, 1, "Nothing was restored", "to 99")
		if !strings.Contains(d.installed(t, "a"), newerSchema) {
			t.Error("node a has its previous binary")
		}
		r = d.setup(t, "--binaries", good, "--budget-per-day", "5", "--set", "allow-host=", "--set", "min-retention=")
		wantRun(t, r, 0, "node a: changed", "Ready in")
		if env := d.installed(t, "a"); strings.Contains(env, "ALLOW_HOST") || !strings.Contains(env, "c5.large=0.085") {
			t.Errorf("want only the cleared setting gone: %s", env)
		}
		if env := d.installed(t, "a"); strings.Contains(env, "MIN_RETENTION") {
			t.Errorf("the cleared default stays: %s", env)
		}
	})
	t.Run("revocations_stay", func(t *testing.T) {
		client, worker := d.token(t, "client"), d.token(t, "worker")
		d.operate(t, "token revoke --keys "+d.state+"/keys "+client)
		d.operate(t, "token revoke --keys "+d.root(t, "b")+"/etc/workmanager/keys "+worker)
		if err := os.Remove(filepath.Join(d.state, "client.env")); err != nil {
			t.Fatal(err)
		}
		wantRun(t, d.setup(t, "--binaries", good), 0, "client.env is stale", "was revoked on node b", "Ready in")
		if _, err := os.Stat(filepath.Join(d.state, "client.env")); err == nil {
			t.Error("client.env was written again")
		}
		if ids := strings.Fields(d.operate(t, "token ls -o id --keys "+d.state+"/keys")); len(ids) != 1 {
			t.Errorf("tokens %v, want only the operator's", ids)
		}
		d.wantRevoked(t, client)
		d.wantRevoked(t, worker)
	})
	t.Run("a_revoked_operator_token_is_replaced_by_hand", func(t *testing.T) {
		operator := d.token(t, "operator")
		d.operate(t, "token revoke --keys "+d.state+"/keys "+operator)
		r := d.setup(t)
		wantRun(t, r, 1, "the operator's token was revoked")
		d.wantRevoked(t, operator)
		hint := regexp.MustCompile(`Create it with: (.*)`).FindStringSubmatch(r.out)
		if out, err := exec.CommandContext(t.Context(), "sh", "-c", hint[1]).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", hint[1], err, out)
		}
		wantRun(t, d.setup(t), 0, "Ready in")
	})
	t.Run("a_rollback_reports_no_loss", func(t *testing.T) {
		terminate := func(node string) {
			_, instance := d.nodeOf(t, d.setting(t, "cluster"), node)
			d.ask(t, url.Values{"Action": {"TerminateInstances"}, "InstanceId.1": {instance}})
		}
		job := d.operate(t, "enqueue -n 1 -o id "+filepath.Join(d.state, "settings"))
		older := newBuild(t, `[ "$WORKMANAGER_NAME" != b ] || `+failsToStart) // b has the newer schema
		terminate("a")
		wantRun(t, d.setup(t, "--binaries", older), 1, "node a: changed", "node b does not start")
		terminate("b")
		d.operate(t, "job get "+job)
		r := d.setup(t, "--dry-run")
		wantRun(t, r, 0, "Will create   node b,")
		if strings.Contains(r.out, "jobs are lost") {
			t.Errorf("node a has the jobs: %s", r)
		}
	})
}

func TestDeploy_errorFormatOfTheAWSCLIDoesNotMatter(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	d.env = append(d.env, "AWS_CLI_ERROR_FORMAT=json")
	p := d.place("json")
	d.proxy.refuse(map[string]string{"CreateSecurityGroup/real": "UnauthorizedOperation"})
	wantRun(t, d.run(t, p, "setup.sh", "--yes", "--ssh-cidr", "203.0.113.7/32"), 1, "step 4/10", "lack a permission")
	wantRun(t, d.run(t, p, "teardown.sh", "--yes"), 0, "0 left")
}

func TestDeploy_onlyANewDeploymentGetsTheDefaultMinRetention(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "awk", "ssh-keygen")
	bin := t.TempDir()
	// The account has the deployment abc123. Setup ends at its first step, once it has saved its settings.
	const cli = quotaCLI + `case "$*" in *Name=tag-key*) echo abc123 ;; *describe-images*) exit 1 ;; esac`
	if err := harness.WriteExecutable(filepath.Join(bin, "aws"), []byte(cli)); err != nil {
		t.Fatal(err)
	}
	mac := newMacTools(t)
	build, older := newBuild(t), newBuild(t, lacksMinRetention)
	const (
		existing    = "cluster=abc123\n" // without instances, so its nodes are replaced
		withDefault = existing + "default_min_retention=24h\n"
	)
	for _, tc := range []struct {
		name, settings, flag   string
		wantPlanned, wantSaved string
	}{
		{"new", "", "", "24h", "24h"},
		{"new with a short retention", "", "--set=retention=12h", "", "24h"},
		{"new and turned off", "", "--set=min-retention=0", "0", ""},
		{"new with an older build", "", "--binaries=" + older, "", ""},
		{"existing", existing, "", "", ""},
		{"lost state", "", "--cluster=abc123", "", ""},
		{"long retention", withDefault, "--set=retention=48h", "24h", "24h"},
		{"short retention", withDefault, "--set=retention=12h", "", "24h"},
		{"overridden", withDefault, "--set=min-retention=6h", "6h", ""},
		{"cleared", withDefault, "--set=min-retention=", "", ""},
		{"rolled back", withDefault, "--binaries=" + older, "", "24h"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p := place{t.TempDir()}
			if tc.settings != "" {
				harness.WriteText(t, filepath.Join(p.state, "settings"), tc.settings)
			}
			args := []string{jobstest.Path("scripts/setup.sh"), "--yes", "--state", p.state, "--ssh-cidr", "203.0.113.7/32", "--binaries", build}
			cmd := exec.CommandContext(t.Context(), mac.sh, slices.Concat(args, strings.Fields(tc.flag))...)
			cmd.Env = []string{"PATH=" + bin + ":" + mac.path, "HOME=" + t.TempDir(), "AWS_REGION=us-east-1", "QUOTA=100"}
			out, _ := cmd.CombinedOutput() // the exit code is checked below
			r := scriptRun{code: cmd.ProcessState.ExitCode(), out: string(out)}
			wantRun(t, r, 1, "step 1/10")
			var planned string
			for _, m := range regexp.MustCompile(`  min-retention=(\w+)`).FindAllStringSubmatch(r.out, -1) {
				planned += m[1]
			}
			if saved := p.setting(t, "default_min_retention"); planned != tc.wantPlanned || saved != tc.wantSaved {
				t.Errorf("planned %q and saved %q, want %q and %q: %s", planned, saved, tc.wantPlanned, tc.wantSaved, r)
			}
		})
	}
}

func TestDeploy_planChecksSettings(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "awk", "ssh-keygen")
	bin := t.TempDir()
	if err := harness.WriteExecutable(filepath.Join(bin, "aws"), []byte(quotaCLI)); err != nil {
		t.Fatal(err)
	}
	mac := newMacTools(t)
	build := newBuild(t)
	type row struct {
		flags string // separated by ";"
		code  int
		want  string
	}
	rows := []row{
		{"--types=c5.large;--budget-per-day=5", 2, "pass --set prices=c5.large=DOLLARS"},
		{"--types=c5.large;--budget-per-day=5;--set=prices=c5.large=0.5", 0, "at most $4.05/h"},
		{"--set=prices=c5.large=free", 2, "must be TYPE=DOLLARS"},
		{"--set=--min-workers=2", 0, "up to $0.217/h ($5.22 a day) more for min-workers 2"},
		{"--set=min-workers=9", 2, "--min-workers must be from 0 to --max-workers: 9 given"},
		{"--set=min-workers=9;--set=MIN_WORKERS=", 0, "Cost "},
		{"--set=min-worker=1", 2, "--min-workers"},
		{"--set=min-workers", 2, "expected NAME=VALUE"},
		{"--set=worker-disk-gib=4", 2, "at least 8"},
		{"--set=worker-disk-gib=1008", 0, "at most $1.80/h"},
		{"--set=max-launches-per-hour=0;--smoke-worker", 2, "but max-launches-per-hour is 0"},
		{"--set=retention=$(echo 1h)", 2, "$(echo 1h)"},
		{"--set=retention=1h\nWORKMANAGER_INSECURE=true", 2, "line break"},
		{"--set=retention=1h\r", 2, "line break"},
		{"--set=retention=12h;--set=min-retention=24h", 2, "--min-retention"},
		{"--set=Insecure=true", 2, "always use TLS"},
		{"--set=WORKMANAGER_MAX_WORKERS=3", 2, "use --max-workers\n"},
		{"--set=spot=", 2, "use --spot\n"},
		{"--set=workers=1", 2, "use --node-workers\n"},
		{"--set=worker-public-ip=true", 2, "use --worker-egress\n"},
		{"--set=listen=:1", 2, "has no flag"},
		{"--binaries=missing", 2, "--binaries none"},
	}
	help, err := exec.CommandContext(t.Context(), harness.Binary, "node", "--help").Output()
	if err != nil {
		t.Fatal(err)
	}
	fileFlags := regexp.MustCompile(`(?m)^ +--([a-z-]+) (FILE|DIR)\b`).FindAllStringSubmatch(string(help), -1)
	if len(fileFlags) < 8 {
		t.Fatalf("only these flags name a file: %v", fileFlags)
	}
	for _, m := range fileFlags {
		rows = append(rows, row{"--set=" + m[1] + "=x", 2, "--set " + m[1] + ": "})
	}
	for _, row := range rows {
		t.Run(row.flags, func(t *testing.T) {
			t.Parallel()
			home := t.TempDir()
			args := []string{jobstest.Path("scripts/setup.sh"), "--dry-run", "--ssh-cidr", "203.0.113.7/32", "--binaries", build}
			cmd := exec.CommandContext(t.Context(), mac.sh, slices.Concat(args, strings.Split(row.flags, ";"))...)
			cmd.Env = []string{"PATH=" + bin + ":" + mac.path, "HOME=" + home, "AWS_REGION=us-east-1", "QUOTA=100", "SMALL=c5.large"}
			out, _ := cmd.CombinedOutput() // the exit code is checked below
			if code := cmd.ProcessState.ExitCode(); code != row.code || !strings.Contains(string(out), row.want) {
				t.Errorf("exit code %d, want %d and %q: %s", code, row.code, row.want, out)
			}
		})
	}
}
