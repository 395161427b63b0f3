//go:build linux

package setup

import (
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// testElsewhere checks that the scripts reject a region or account that differs from the running
// deployment p, and keep its state.
func testElsewhere(t *testing.T, d *deployer, p place) {
	cluster := p.setting(t, "cluster")
	nodes := len(d.living(t, cluster))
	lost := d.place("lost")
	for _, row := range []struct {
		name    string
		p       place
		script  string
		args    []string
		account string
		code    int
		want    []string
	}{
		{"teardown, another region", p, "teardown.sh", []string{"--yes", "--region", "eu-west-1"}, "", 2, []string{"--region eu-west-1", "us-east-1"}},
		{"setup, another region", p, "setup.sh", []string{"--yes", "--region", "eu-west-1"}, "", 2, []string{"--region eu-west-1", "us-east-1"}},
		{"teardown, another account", p, "teardown.sh", []string{"--yes"}, "210987654321", 1, []string{"210987654321", "123456789012", "AWS_PROFILE"}},
		{"setup, another account", p, "setup.sh", []string{"--yes"}, "210987654321", 1, []string{"210987654321", "123456789012", "AWS_PROFILE"}},
		{"teardown, no state and no region", lost, "teardown.sh", []string{"--yes", "--cluster", "abcdef"}, "", 1, []string{"deployment abcdef not found in us-east-1", "--region"}},
		{"setup, no state but nodes", lost, "setup.sh", []string{"--yes", "--ssh-cidr", "198.51.100.9/32", "--cluster", cluster}, "", 1, []string{"lacks the ssh key of node a"}},
		{"setup, no state and nothing there", lost, "setup.sh", []string{"--yes", "--ssh-cidr", "203.0.113.7/32", "--cluster", "abcdef"}, "", 1, []string{"deployment abcdef not found in us-east-1", "--region"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			if row.account != "" {
				d.account.id = row.account
				defer func() { d.account.id = "123456789012" }()
			}
			r := d.run(t, row.p, row.script, row.args...)
			if r.code != row.code || len(writes(r.calls)) > 0 {
				t.Errorf("exit code %d, want %d, calls %v: %s", r.code, row.code, writes(r.calls), r)
			}
			for _, want := range row.want {
				if !strings.Contains(r.out, want) {
					t.Errorf("it does not say %q: %s", want, r)
				}
			}
			if got := p.setting(t, "cluster"); got != cluster {
				t.Errorf("the state is of %s, want %s", got, cluster)
			}
			if _, err := os.Stat(filepath.Join(p.state, "keys")); err != nil {
				t.Errorf("the keys are gone: %v", err)
			}
			if n := len(d.living(t, cluster)); n != nodes {
				t.Errorf("%d instances, want %d", n, nodes)
			}
		})
	}
}

// When AWS has no capacity for an instance type, setup.sh suggests another. It copes with
// resources that are not usable immediately, and reports which flags have no effect on a running
// pair. The deployment is in the user's own VPC, where a database's group names the workers' group.
func TestDeploy_shortage(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	tier.Long(t)
	d := newDeployer(t, "us-east-1")
	d.account.lag = 2
	d.account.lacksDefaultVPC = true
	d.account.fault = func(c ec2test.Call) *ec2test.Fault {
		if c.Action == "RunInstances" && c.Type == "t3.small" && strings.Contains(c.Token, "-node-b-") {
			return &ec2test.Fault{Code: "InsufficientInstanceCapacity", Status: 500, Bind: true, Text: "none left"}
		}
		return nil
	}
	p := d.place("one")
	says := func(r scriptRun, code int, wants ...string) {
		t.Helper()
		wantRun(t, r, code, wants...)
		allowed(t, r.calls)
	}
	const ssh = "--ssh-cidr=203.0.113.7/32"
	says(d.run(t, p, "setup.sh", "--yes", ssh, "--subnets", publicSubnetA+","+publicSubnetB), 1, "InsufficientInstanceCapacity", "another --node-type")
	cluster := p.setting(t, "cluster")
	d.proxy.refuse(map[string]string{"DescribeAddresses": "UnauthorizedOperation"})
	says(d.run(t, p, "setup.sh", "--yes", "--node-type", "t3.medium"), 1, "node b cannot keep its lasting address")
	d.proxy.refuse(nil)

	up := d.run(t, p, "setup.sh", "--yes", "--node-type", "t3.medium", "--spot", "--subnets", publicSubnetB+","+publicSubnetA)
	var workerGroup string
	for _, g := range d.ask(t, of("DescribeSecurityGroups", cluster)).Groups {
		if g.Name == "wm-"+cluster+"-worker" {
			workerGroup = g.ID
		}
	}
	says(up, 0, "node a is unchanged, t3.small with 16 GiB", "created the Spot service-linked role", "value correct", "database must allow security group "+workerGroup+" ")
	for i, want := range []string{publicSubnetA, publicSubnetB} {
		if got := d.account.ec2.All()[i]; got.Subnet != want || !d.account.hasElasticIP(got) {
			t.Errorf("want a node with an Elastic IP in %s: %+v", want, got)
		}
		if policy := harness.ReadText(t, p.state, "policy.json"); !strings.Contains(policy, "subnet/"+want) {
			t.Errorf("the nodes may not launch in %s: %s", want, policy)
		}
	}
	d.account.lacksDefaultVPC = false
	otherSubnets := "--subnets=" + secondSubnetA + "," + publicSubnetB
	says(d.run(t, p, "setup.sh", "--yes", otherSubnets), 2, "cannot move")
	says(d.run(t, d.place("lost"), "setup.sh", "--yes", ssh, "--cluster", cluster, otherSubnets), 2, "cannot move")
	says(d.run(t, d.place("lost"), "setup.sh", "--yes", ssh, "--cluster", cluster), 2, "is in "+ownVPC)
	if n := len(d.living(t, cluster)); n != 2 {
		t.Errorf("%d instances, want 2", n)
	}
	if !d.account.spotRole {
		t.Error("the account has no role for Spot instances")
	}
	r := d.run(t, p, "setup.sh", "--dry-run", "--node-type", "t3.medium", "--volume-gib", "64", "--no-spot", "--kms-key", "arn:aws:kms:us-east-1:123456789012:key/1")
	says(r, 0, "node a is unchanged, t3.small with 16 GiB", "node b is unchanged, t3.medium with 16 GiB", "terminate-instances --region us-east-1 --instance-ids i-", "on demand, at most 8", "Cost          $0.076/h now", "up to $0.20/h more")
	says(d.run(t, p, "setup.sh", "--dry-run", "--node-type", "t4g.small"), 2, "a pair has one architecture")
	says(d.run(t, p, "setup.sh", "--dry-run", "--node-type", "t3.xlarge"), 2, "not offered in us-east-1a, where node a has its lasting address")
	says(d.run(t, p, "setup.sh", "--yes", "--node-type", "t3.medium", "--no-spot", "--kms-key", "arn:aws:kms:us-east-1:123456789012:key/1"), 0, "value correct")
	if spot := p.setting(t, "spot"); spot != "" {
		t.Errorf("spot=%s is kept", spot)
	}
	policy := d.account.roles["wm-"+cluster+"-node"].has
	if !json.Valid([]byte(policy)) || !strings.Contains(policy, "kms:CreateGrant") || strings.Contains(policy, "spot-instances-request") {
		t.Errorf("the nodes may: %s", policy)
	}

	// Credentials that cannot list the addresses still count them.
	d.proxy.refuse(deniedByOldPolicy())
	says(d.run(t, p, "teardown.sh", "--dry-run"), 0, "elastic-ip unknown")
	d.proxy.refuse(nil)

	database := d.account.addGroupAllowing("database", workerGroup)
	says(d.run(t, p, "teardown.sh", "--yes"), 1, database+" (database) still names "+workerGroup, "1 left of "+cluster)
	rules := d.ask(t, url.Values{"Action": {"DescribeSecurityGroupRules"}, "Filter.1.Name": {"group-id"}, "Filter.1.Value.1": {database}}).Rules
	if len(rules) != 1 {
		t.Errorf("the database's group has the rules %v, want its one rule", rules)
	}
	d.ask(t, url.Values{"Action": {"RevokeSecurityGroupIngress"}, "GroupId": {database}, "SecurityGroupRuleId.1": {"sgr-" + database[3:]}})
	says(d.run(t, p, "teardown.sh", "--yes"), 0, "0 left of "+cluster)
	if left := d.everything(t); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// The second run must report its own instance, although EC2 still lists that of the first.
func TestDeploy_terminatedNodeFailsSetupWithReason(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const noKey, noVolume = "Client.InternalError: Client error on launch", "Client.VolumeLimitExceeded: Volume limit exceeded"
	d := newDeployer(t, "us-east-1")
	d.account.fault = func(c ec2test.Call) *ec2test.Fault {
		switch {
		case strings.HasSuffix(c.Token, "-node-b-1"):
			return &ec2test.Fault{Fails: true, Text: noKey}
		case strings.HasSuffix(c.Token, "-node-b-2"):
			return &ec2test.Fault{Fails: true, Text: noVolume}
		}
		return nil
	}

	for _, want := range []string{noKey + ". If the account encrypts volumes", noVolume + "\n"} {
		r := d.run(t, d.place("one"), "setup.sh", "--yes", "--ssh-cidr=203.0.113.7/32")
		wantRun(t, r, 1, "EC2 terminated node b i-", want, "to resume")
	}
}
