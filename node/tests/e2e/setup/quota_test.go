//go:build linux

package setup

import (
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// quotaCLI is an AWS CLI for an account that is described by environment variables.
// It offers types in zones a, b and c, of which only a and b have a subnet by default.
const quotaCLI = `#!/bin/sh
quota() {
	case $1 in [0-9]*) echo "$1.0" ;; *) echo "An error occurred ($1Exception)" >&2 && exit 254 ;; esac
}
case "$*" in
*get-caller-identity*) printf '1\tarn:aws:iam::1:user/x\n' ;;
*get-account-plan-state*) echo "$PLAN" ;;
*get-aws-default-service-quota*) quota "${DEFAULT:-5}" ;;
*L-1216C47A*) quota "$QUOTA" ;;
*L-34B43A08*) quota "${SPOT:-5}" ;;
*L-0263D0A3*) quota "${ADDRESSES:-5}" ;;
*PublicIpv4Pool*) printf "$POOLS" ;;
*describe-addresses*node,Values=a*) printf "$ADDRESSES_A" ;;
*InstanceLifecycle*) printf "$RUNNING" ;;
*describe-instances*role,Values=node*) printf "$NODES" ;;
*describe-vpcs* | *describe-security-groups*VpcId*) echo vpc-1 ;;
*describe-route-tables*) echo igw-1 ;;
*describe-subnets*) printf "subnet-1\tzone-a\nsubnet-2\tzone-b\n$SUBNET" ;;
*offerings*)
	for t in t4g.small c6g.medium c8a.large c7a.large c7i-flex.large m7i-flex.large $SMALL $LARGE; do
		for z in a b c; do
			case ,$MISSING, in *,$t:$z,*) ;; *) printf "$t\tzone-$z\n" ;; esac
		done
	done ;;
esac
`

func TestDeploy_quotaShrinksOnlyTheDefaultsOfANewDeployment(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "awk", "ssh-keygen")
	bin := t.TempDir()
	if err := harness.WriteExecutable(filepath.Join(bin, "aws"), []byte(quotaCLI)); err != nil {
		t.Fatal(err)
	}
	mac := newMacTools(t)
	const (
		existing = "cluster=abcdef\nregion=us-east-1\ntypes=c8a.large\nmax_workers=8\n"
		nodes    = `NODES=a\ti-1\trunning\tx\tx\tx\t1\tt4g.small\nb\ti-2\trunning\tx\tx\tx\t1\tt4g.small\n`
		own      = `RUNNING=t4g.small\tNone\t2\t1\tabcdef\nt4g.small\tNone\t2\t1\tabcdef\n`
		others   = `RUNNING=m5.xlarge\tNone\t2\t2\tNone\nc5.metal\tNone\t48\t2\tNone\ng5.xlarge\tNone\t2\t2\tNone\nc5.large\tspot\t1\t2\t123456\n`
		zoneC    = `SUBNET=subnet-3\tzone-c\n`
		pools    = `POOLS=eipalloc-1\tamazon\neipalloc-2\tipv4pool-ec2-1\n`
		spares   = `ADDRESSES_A=eipalloc-1\tNone\tNone\neipalloc-2\tNone\tNone\n`
		lasting  = existing + "lasting_a=x\n"
	)
	for _, row := range []struct {
		env, flags, settings string
		code                 int
		want                 string
	}{
		{"QUOTA=20", "", "", 0, "at most 8, c8a.large, c7a.large\n"},
		{"QUOTA=8", "", "", 0, "to fit, setup uses --max-workers 2\n"},
		{"QUOTA=5", "", "", 0, "at most 1, c8a.medium, c7a.medium\n"},
		{"QUOTA=5 SMALL=c7a.medium", "", "", 0, "uses --types c7a.medium --max-workers 1\n"},
		{"QUOTA=5 SMALL=", "", "", 0, "uses --node-type c6g.medium --max-workers 1\n"},
		{"QUOTA=3", "", "", 0, "uses --node-type c6g.medium --types c8a.medium,c7a.medium --max-workers 1\n"},
		{"QUOTA=2", "", "", 0, "uses --node-type c6g.medium --max-workers 0 --node-workers 1\n"},
		{"QUOTA=1", "", "", 1, "the nodes do not fit"},
		{"QUOTA=5", "--spot", "", 0, "then on demand, at most 2, c8a.large"},
		{"QUOTA=5 PLAN=FREE", "", "", 0, "uses --max-workers 0 --node-workers 1\n"},
		{"QUOTA=5 PLAN=FREE", "--smoke-worker", "", 1, "no c7i-flex.large worker fits"},
		{"QUOTA=5", "--max-workers 0", "", 0, "at most 0, c8a.large"},
		{"QUOTA=5", "--node-type t4g.small --types c8a.large", "", 1, "pass --types c8a.medium,c7a.medium"},
		{"QUOTA=3", "--node-type t4g.small", "", 1, "the nodes do not fit"},
		{"QUOTA=8", "--max-workers 4", "", 0, "at most 4, c8a.medium"},
		{"QUOTA=8", "--max-workers 20", "", 0, "room for 2 of the 20 workers"},
		{"QUOTA=108 " + others, "--spot", "", 0, "8 of 108 on-demand vCPUs and 3 of 5 Spot vCPUs are available"},
		{"QUOTA=AccessDenied", "", "", 0, "not checked (AccessDeniedException): it needs servicequotas:GetServiceQuota."},
		{"QUOTA=TooManyRequests", "", "", 0, "not checked (TooManyRequestsException). The nodes"},
		{"QUOTA=NoSuchResource", "", "", 0, "at most 1, c8a.medium, c7a.medium\n"},
		{"QUOTA=NoSuchResource DEFAULT=AccessDenied", "", "", 0, "it needs servicequotas:GetAWSDefaultServiceQuota."},
		{"QUOTA=20 SPOT=NoSuchResource DEFAULT=7", "--spot", "", 0, "20 of 20 on-demand vCPUs and 7 of 7 Spot vCPUs"},
		{"QUOTA=8 " + nodes + " " + own, "", existing, 0, "room for 2 of the 8 workers"},
		{"QUOTA=8 " + nodes + " " + own, "--max-workers 8", existing, 0, "room for 2 of the 8 workers"},
		{"QUOTA=8 " + nodes + " " + own, "--max-workers 9", existing, 0, "room for 2 of the 9 workers"},
		{"QUOTA=1 " + nodes + " " + own, "", existing, 0, "at most 8, c8a.large\n"},
		{"QUOTA=5 " + nodes + " " + own, "", existing + "smoke_worker=yes\n", 1, "pass --types c8a.medium,c7a.medium"},
		{"QUOTA=3", "", existing, 1, "the nodes do not fit"},

		// Only the zones with a subnet count.
		{"QUOTA=20 LARGE=m8a.large MISSING=c8a.large:b", "", "", 0, "at most 8, m8a.large, c7a.large\n"},
		{"QUOTA=20 LARGE=m8a.large MISSING=m8a.large:b", "", "", 0, "at most 8, c8a.large, c7a.large\n"},
		{"QUOTA=20 LARGE=m8a.large MISSING=c8a.large:c,m8a.large:a " + zoneC, "", "", 0, "at most 8, c8a.large, c7a.large\n"},
		{"QUOTA=20 MISSING=c8a.large:a " + zoneC, "", "", 0, "in zone-b and zone-c,"},
		{"QUOTA=20 MISSING=c8a.large:b", "--types c8a.large,c7a.large", "", 1, "no two zones"},
		{"QUOTA=20 MISSING=t4g.small:b", "", "", 1, "no two zones"},
		{"QUOTA=5 MISSING=c8a.medium:b", "", "", 0, "uses --types c7a.medium --max-workers 1\n"},

		// Elastic IPs. The line "workers as needed" follows those about them.
		{"QUOTA=20 ADDRESSES=3 " + pools, "", "", 0, "stopped or gone\n              workers as needed"},
		{"QUOTA=20 ADDRESSES=2 " + pools, "", "", 0, "stopped or gone\n              WARNING: the quota of 2 Elastic IPs leaves none for node b, so its address"},
		{"QUOTA=20 ADDRESSES=0", "", lasting, 0, "leaves none for node a, so setup will fail"},
		{"QUOTA=20 ADDRESSES=AccessDenied", "", "", 0, "stopped or gone\n              workers as needed"},
		{"QUOTA=20 " + spares, "", lasting, 0, "stopped or gone\n              releases the unused Elastic IP eipalloc-2\n"},
		{"QUOTA=20 " + spares + " " + nodes, "", existing, 0, "releases the unused Elastic IP eipalloc-1\n"},
		{"QUOTA=20 " + spares + " " + nodes, "", lasting, 0, "node a has lost its Elastic IP, and gets eipalloc-1\n"},
		{"QUOTA=20 " + nodes, "", lasting, 0, "node a has lost its Elastic IP, and gets a new one\n"},
	} {
		t.Run(strings.Fields(row.env)[0]+" "+row.flags, func(t *testing.T) {
			t.Parallel()
			state := t.TempDir()
			if err := os.WriteFile(filepath.Join(state, "settings"), []byte(row.settings), 0o600); err != nil {
				t.Fatal(err)
			}
			writeSSHKey(t, state)
			args := []string{jobstest.Path("scripts/setup.sh"), "--dry-run", "--state", state, "--ssh-cidr", "203.0.113.7/32"}
			cmd := exec.CommandContext(t.Context(), mac.sh, append(args, strings.Fields(row.flags)...)...)
			cmd.Env = []string{"PATH=" + bin + ":" + mac.path, "HOME=" + state, "AWS_REGION=us-east-1", "SMALL=c8a.medium c7a.medium"}
			cmd.Env = append(cmd.Env, strings.Fields(row.env)...)
			out, _ := cmd.CombinedOutput() // the exit code is checked below
			if code := cmd.ProcessState.ExitCode(); code != row.code || !strings.Contains(string(out), row.want) {
				t.Errorf("exit code %d, want %d and %q: %s", code, row.code, row.want, out)
			}
		})
	}
}

func wantRun(t *testing.T, r scriptRun, code int, wants ...string) {
	t.Helper()
	if r.code != code {
		t.Fatalf("exit code %d, want %d: %s", r.code, code, r)
	}
	for _, want := range wants {
		if !strings.Contains(r.out, want) {
			t.Errorf("no %q in: %s", want, r)
		}
	}
}

// TestDeploy_newAccount is a first setup with a quota of 5 vCPUs, a company policy, and launches
// that await verification.
//
// Guarantee: deployment.
func TestDeploy_newAccount(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const hurry = 15
	const unknownInstance = "i-0000000000000dead"
	d := newDeployer(t, "us-east-1")
	d.env = append(d.env, fmt.Sprint("WORKMANAGER_FLEET_HURRY=", hurry), "WORKMANAGER_PATIENCE=150", "WORKMANAGER_SETTLE=0.1")
	d.account.ec2.SetVCPUQuotas(5, 0)
	var nodeRejections, workerRejections atomic.Int64
	var isTerminationDenied atomic.Bool
	nodeRejections.Store(18) // more than one run retries
	workerRejections.Store(2)
	d.account.fault = func(c ec2test.Call) *ec2test.Fault {
		switch {
		case c.Action == "TerminateInstances" && isTerminationDenied.Load():
			return ec2test.Unauthorized()
		case c.Action != "RunInstances":
			return nil
		case strings.Contains(c.Token, "-node-") && nodeRejections.Add(-1) >= 0:
			return ec2test.PendingVerification()
		case c.Type == "c8a.medium" && workerRejections.Add(-1) >= 0:
			return ec2test.PendingVerification()
		}
		return ec2test.CompanyPolicy(c)
	}
	harness.StartGuests(t, "http://"+d.proxy.aws, hurry, nil)
	p := d.place("new")
	setup := func(flags ...string) scriptRun {
		usual := []string{"--yes", "--ssh-cidr", "203.0.113.7/32", "--node-type", "t3.small", "--binaries", d.programs()}
		return d.runBare(t, p, "setup.sh", append(usual, flags...)...)
	}

	r := setup("--types", "c8a.large")
	wantRun(t, r, 1, "the vCPU quota in us-east-1 is too small")
	if w := writes(r.calls); len(w) > 0 {
		t.Errorf("a refused setup called %v", w)
	}
	wantRun(t, setup(), 1, "at most 1, c8a.medium", "Retrying for 15 minutes", "Run setup again after AWS's email", "to resume")
	r = setup("--set", "min-workers=1")
	wantRun(t, r, 0, "The fleet retries every minute", "a worker booted and computed the job", "the worker has terminated", "Ready in")
	harness.PollSlowly(t, time.Minute, "min-workers applies after the test worker", func() string {
		if n := len(d.living(t, p.setting(t, "cluster"), "worker")); n != 1 {
			return fmt.Sprint(n, " workers")
		}
		return ""
	})
	allowed(t, r.calls)
	checkDryRuns(t, r.calls)

	isTerminationDenied.Store(true)
	d.env = append(d.env, "WORKMANAGER_PATIENCE=2")
	wantRun(t, d.run(t, p, "teardown.sh", "--yes"), 1, "cannot terminate i-", "lack a permission")
	isTerminationDenied.Store(false)
	d.env = append(d.env, "WORKMANAGER_PATIENCE=150")
	d.account.ec2.ListUnknown(unknownInstance)
	r = d.run(t, p, "teardown.sh", "--yes")
	wantRun(t, r, 0, unknownInstance, "0 left")
	if strings.Contains(r.out, "cannot terminate") {
		t.Errorf("an unknown ID is reported as a missing permission: %s", r)
	}
}

// checkDryRuns checks that each launch had a dry run with the same arguments.
func checkDryRuns(t *testing.T, calls []awsCall) {
	t.Helper()
	arguments := func(form url.Values) string {
		form = maps.Clone(form)
		form.Del("DryRun")
		form.Del("ClientToken")
		return form.Encode()
	}
	var dryRuns []string
	for _, c := range calls {
		switch {
		case c.action != "RunInstances":
		case !c.isWrite():
			dryRuns = append(dryRuns, arguments(c.form))
		case !slices.Contains(dryRuns, arguments(c.form)):
			t.Errorf("the launch %s had no dry run among %v", arguments(c.form), dryRuns)
		}
	}
}
