//go:build linux

package setup

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestDeploy_handlers turns the flags for handlers on, keeps them, turns them off, and tears down.
func TestDeploy_handlers(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const hurry = 15
	d := newDeployer(t, "us-east-1")
	d.mac = newMacTools(t)
	d.env = append(d.env, fmt.Sprint("WORKMANAGER_FLEET_HURRY=", hurry), "WORKMANAGER_PATIENCE=150")
	const profile, role = "photos=", "arn:aws:iam::123456789012:role/apps/web/photo-reader"
	d.account.addProfile(profile, "/apps/web/", "photo-reader")
	guests := harness.StartGuests(t, "http://"+d.proxy.aws, hurry, nil)
	p := d.place("handlers")
	setup := func(flags string, wants ...string) {
		t.Helper()
		r := d.run(t, p, "setup.sh", strings.Fields(flags)...)
		if r.code != 0 {
			t.Fatalf("%s: exit code %d: %s", flags, r.code, r)
		}
		for _, want := range wants {
			if !strings.Contains(r.out, want) {
				t.Errorf("%s: no %q in: %s", flags, want, r)
			}
		}
		allowed(t, r.calls)
	}

	setup("--yes --ssh-cidr 203.0.113.7/32 --smoke-worker --kms-key arn:aws:kms:us-east-1:123456789012:key/1 --fleet-runs handlers "+
		"--worker-packages python3-pil,g++ --worker-egress 443,5432,443 --worker-profile "+profile, "a worker booted and computed the job")
	cluster := p.setting(t, "cluster")
	worker := d.account.ec2.All()[2]
	if worker.Profile != profile || !worker.Public {
		t.Errorf("the worker has profile %q, and a public address: %t", worker.Profile, worker.Public)
	}
	if _, err := os.Stat(filepath.Join(guests.Of(worker.ID).Dir, "root/packages/g++")); err != nil {
		t.Errorf("the worker lacks a package: %v", err)
	}
	plainRules := d.wanted(t, "")
	want := append(slices.Clone(plainRules), "worker out tcp 443 0.0.0.0/0", "worker out tcp 5432 0.0.0.0/0", "worker out tcp 443 ::/0", "worker out tcp 5432 ::/0")
	slices.Sort(want)
	if got := d.rules(t, cluster); !slices.Equal(got, want) {
		t.Errorf("rules %q, want %q", got, want)
	}
	nodePolicy := func() string { return d.account.roles["wm-"+cluster+"-node"].has }
	if got := passableRoles(nodePolicy()); !slices.Equal(got, []string{role}) || !strings.Contains(nodePolicy(), "kms:CreateGrant") {
		t.Errorf("the nodes may pass %q, want %q and the key's statement: %s", got, role, nodePolicy())
	}

	// 8 workers' addresses add $0.04 an hour.
	setup("--dry-run", "--fleet-runs handlers", "install python3-pil,g++", role, "TCP 443,5432", "at most $1.08/h")

	setup("--yes --fleet-runs programs --worker-packages none --worker-egress none --worker-profile none", "at most $1.04/h")
	if got := d.rules(t, cluster); !slices.Equal(got, plainRules) {
		t.Errorf("rules %q, want %q", got, plainRules)
	}
	if !json.Valid([]byte(nodePolicy())) || strings.Contains(nodePolicy(), "PassRole") {
		t.Errorf("the nodes' policy is invalid, or still passes a role: %s", nodePolicy())
	}
	for _, host := range d.hosts(t) {
		env, err := os.ReadFile(filepath.Join(d.folder, host, "env"))
		if err != nil || regexp.MustCompile(`FLEET_RUNS|WORKER_P`).Match(env) {
			t.Errorf("node %s keeps a setting for handlers: %v\n%s", host, err, env)
		}
	}

	setup("--yes --fleet-runs both --worker-profile " + profile)
	if r := d.run(t, p, "teardown.sh", "--yes"); r.code != 0 || len(d.everything(t)) > 0 {
		t.Errorf("teardown: exit code %d, left %v: %s", r.code, d.everything(t), r)
	}
	if kept := d.account.profiles[profile]; kept == nil || d.account.roles[kept.has] == nil {
		t.Error("teardown deleted the user's profile or role")
	}
}

func TestDeploy_invalidFlagsCreateNothing(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	d.account.addProfile("empty", "", "")
	d.account.addProfile("other-nodes", "/", "wm-abc123-node")
	d.account.addProfile("admins", "/ops/", "nodes")
	d.account.addProfile("same-role", "/ops/", "nodes")
	d.account.addProfile("wildcard", "/*/", "reader")
	const subnetAnd = "--subnets=" + publicSubnetA + ","
	for _, row := range []struct {
		flags string // separated by ";"
		code  int
		want  string
	}{
		{"--fleet-runs=all", 2, "programs, handlers or both: all given"},
		{"--fleet-runs=programs;--worker-egress=443", 2, "--worker-egress=443 is for handlers"},
		{"--fleet-runs=programs;--worker-profile=admins", 2, "or --worker-profile none"},
		{"--worker-packages=jq", 2, "pass --worker-egress 443"},
		{"--worker-packages=jq;--ami=" + ownImage, 2, "pass --worker-egress 443"},
		{"--worker-packages=jq;--worker-egress=80,4430", 2, "pass --worker-egress 80,4430,443"},
		{"--worker-packages=jq ffmpeg", 2, "names of Debian packages"},
		{"--worker-packages=jq\nffmpeg", 2, "names of Debian packages"},
		{"--worker-packages=$(id)", 2, "$(id) given"},
		{"--worker-packages=python3-", 2, "names of Debian packages"},
		{"--worker-packages=jq,-y", 2, "names of Debian packages"},
		{"--worker-packages=jq,", 2, "names of Debian packages"},
		{"--worker-packages=" + strings.Repeat("jq,", 1500) + "jq", 2, "at most 4000 characters"},
		{"--worker-egress=0", 2, "TCP ports"},
		{"--worker-egress=0443", 2, "TCP ports"},
		{"--worker-egress=1-1024", 2, "TCP ports"},
		{"--worker-egress=" + strings.Repeat("1,", 50) + "1", 2, "at most 50"},
		{"--worker-egress=443,65536", 2, "65536 given"},
		{"--worker-profile=arn:aws:iam::123456789012:instance-profile/admins", 2, "not its ARN"},
		{"--worker-profile=unknown", 1, "NoSuchEntity"},
		{"--worker-profile=empty", 1, "has no role"},
		{"--worker-profile=wildcard", 2, "the path of role"},
		{"--worker-profile=other-nodes", 2, "has the nodes' role"},
		{"--worker-profile=same-role;--instance-profile=admins", 2, "has the nodes' role"},

		{"--subnets=", 2, "--subnets needs a value"},
		{"--subnets=" + publicSubnetA, 2, "must be two subnet IDs"},
		{subnetAnd + publicSubnetB + "," + secondSubnetA, 2, "must be two subnet IDs"},
		{subnetAnd + ownVPC, 2, "must be two subnet IDs"},
		{subnetAnd + publicSubnetA, 2, "two different subnets"},
		{subnetAnd + "subnet-0badbadbad", 1, "InvalidSubnetID.NotFound"},
		{subnetAnd + otherPublicSubnet, 2, "must be in one VPC"},
		{subnetAnd + secondSubnetA, 2, "both are in us-east-1a"},
		{subnetAnd + localZoneSubnet, 2, localZoneSubnet + " is in us-east-1-bos-1a"},
		{subnetAnd + sharedSubnet, 2, sharedSubnet + " is shared by account 210987654321"},
		{subnetAnd + ipv6Subnet, 2, ipv6Subnet + " has no IPv4 range"},
		{subnetAnd + blockedSubnet, 2, "Block Public Access applies to " + blockedSubnet},
		{subnetAnd + natSubnet, 2, natSubnet + " is not public"},
		{subnetAnd + blackholeSubnet, 2, blackholeSubnet + " is not public"},
		{"--subnets=" + otherPublicSubnet + "," + isolatedSubnet, 2, isolatedSubnet + " is not public"},
	} {
		p := d.place("refused")
		r := d.run(t, p, "setup.sh", strings.Split("--yes;--ssh-cidr=203.0.113.7/32;--fleet-runs=handlers;"+row.flags, ";")...)
		if r.code != row.code || !strings.Contains(r.out, row.want) {
			t.Errorf("%.80q: exit code %d, want %d and %q: %s", row.flags, r.code, row.code, row.want, r)
		}
		if _, err := os.Stat(p.state); err == nil || len(writes(r.calls)) > 0 {
			t.Fatalf("%.80q: created the state folder, or called %v", row.flags, writes(r.calls))
		}
	}
}
