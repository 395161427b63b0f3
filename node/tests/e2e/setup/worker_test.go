//go:build linux

package setup

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestDeploy_firstWorker is a first setup from a Mac, in an account on the Free plan. While
// the plan cannot be read, the launches of a node and of the worker are rejected with advice.
// Then setup resumes, and is not ready before a worker has booted, computed and terminated.
func TestDeploy_firstWorker(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const hurry = 15
	d := newDeployerOnPlan(t, "us-east-1", "FREE")
	d.mac = newMacTools(t)
	d.env = append(d.env, fmt.Sprint("WORKMANAGER_FLEET_HURRY=", hurry), "WORKMANAGER_PATIENCE=150")
	guests := harness.StartGuests(t, "http://"+d.proxy.aws, hurry, nil)
	p := d.place("first")
	setup := func(code int, flags string, wants ...string) scriptRun {
		t.Helper()
		r := d.runBare(t, p, "setup.sh", append([]string{"--binaries", d.programs()}, strings.Fields(flags)...)...)
		if r.code != code {
			t.Fatalf("%s: exit code %d, want %d: %s", flags, r.code, code, r)
		}
		for _, want := range wants {
			if !strings.Contains(r.out, want) {
				t.Errorf("%s: no %q in: %s", flags, want, r)
			}
		}
		return r
	}
	const advice = "--types c7i-flex.large,m7i-flex.large"

	d.proxy.refuse(map[string]string{getPlan: "AccessDeniedException"})
	setup(1, "--yes --ssh-cidr 203.0.113.7/32 --node-type t3.medium", "cannot launch node a", "t3.small $0.0208/h", advice)
	setup(1, "--yes --node-type t3.small --node-workers 1", "no worker computed the test job", "c7i-flex.large $0.08479/h", advice)
	for command, role := range map[string]string{"fleet ls -o table": "operator", "doctor": "client", "status --check": "client"} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", `set -a; . "$0/$1.env"; exec "$0/bin/workmanager" `+command, p.state, role)
		cmd.Env = harness.Environment()
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), advice) { // the checks exit 1
			t.Errorf("%s does not name the eligible types: %s", command, out)
		}
	}

	d.proxy.refuse(nil)
	r := setup(0, "--yes --ami "+ownImage+" --max-input-bytes 1.5GiB", "Tests  ", "a worker booted and computed the job", "the worker has terminated", "Ready in")
	allowed(t, r.calls)
	cluster := p.setting(t, "cluster")
	if booted := guests.All(); len(booted) != 1 || len(d.living(t, cluster, "worker")) > 0 {
		t.Errorf("%d workers booted and %v are alive, want 1 and none", len(booted), d.living(t, cluster, "worker"))
	}
	if all := d.account.ec2.All(); len(all) != 3 || all[0].Image == ownImage || all[2].Image != ownImage || all[2].Type != "c7i-flex.large" || all[2].GiB != 30 {
		t.Errorf("want two nodes on Debian and one c7i-flex.large on --ami: %+v", all)
	}
	if policy := d.account.roles["wm-"+cluster+"-node"].has; !strings.Contains(policy, "image/"+ownImage) {
		t.Errorf("the nodes may not launch --ami: %s", policy)
	}
	for _, host := range d.hosts(t) {
		env, err := os.ReadFile(filepath.Join(d.folder, host, "env"))
		if err != nil || !strings.Contains(string(env), "\nWORKMANAGER_WORKERS=1\nWORKMANAGER_MAX_INPUT_BYTES=1610612736\n") {
			t.Errorf("node %s does not run with --node-workers and --max-input-bytes: %v\n%s", host, err, env)
		}
	}
	if r := setup(0, "--dry-run", "workers boot from "+ownImage, "is limited to 1.5GiB"); strings.Contains(r.out, "Tests  ") {
		t.Errorf("a later run tests a worker again: %s", r)
	}
	if r := d.run(t, p, "teardown.sh", "--yes"); r.code != 0 || !strings.Contains(r.out, "node b has stopped launching") || len(d.everything(t)) > 0 {
		t.Errorf("teardown: exit code %d, left %v: %s", r.code, d.everything(t), r)
	}
}
