//go:build linux

package setup

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// TestDeploy_plans checks the plan that is printed before anything is created, in two regions.
func TestDeploy_plans(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for _, row := range []struct{ region, flags string }{
		{"us-east-1", "--allow-cidr 203.0.113.7/32 --spot"},
		{"eu-central-1", "--ssh-cidr 203.0.113.7/32 --node-type t3.small --types c6a.large,c7i.large --max-workers 20 --volume-gib 50 --keep-ssh"},
	} {
		t.Run(row.region, func(t *testing.T) {
			d := newDeployer(t, row.region)
			if row.region == "eu-central-1" {
				d.useGermanLocale(t)
			}
			p := d.place(row.region)
			r := d.runBare(t, p, "setup.sh", append([]string{"--dry-run", "--region", row.region}, strings.Fields(row.flags)...)...)
			if r.code != 0 || len(writes(r.calls)) > 0 {
				t.Fatalf("exit code %d, calls %v: %s", r.code, actions(r.calls), r)
			}
			for _, c := range r.calls {
				if c.action != getPlan && !strings.Contains(c.authorization, "/"+row.region+"/") { // getPlan has one global endpoint
					t.Errorf("%s goes to another region: %s", c.action, c.authorization)
				}
			}
			goldenFile(t, "../testdata/deploy/plan-"+row.region+".txt", strings.ReplaceAll(r.out, p.state, "STATE"))
		})
	}
}

// A setup that cannot work is rejected before anything is created, with an explanation, the AWS
// error code and a hint.
func TestDeploy_refusals(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	const cidr = "--ssh-cidr=203.0.113.7/32"
	for _, row := range []struct {
		name string
		args []string
		fail map[string]string // action: code
		env  []string
		code int
		want []string
	}{
		{"no_address", nil, nil, nil, 2, []string{"--ssh-cidr is missing", "not looked up"}},
		{"its_own_address", []string{"--dry-run"}, nil, []string{"WORKMANAGER_OWN=10.9.8.7"}, 0, []string{"port 22 to 10.9.8.7/32 while", "behind a NAT", "to nobody"}},
		{"a_range_for_ssh", []string{"--ssh-cidr", "10.0.0.0/8"}, nil, nil, 2, []string{"one address", "never opened to a range"}},
		{"no_range", []string{"--allow-cidr", "300.1.1.1/32"}, nil, nil, 2, []string{"--allow-cidr 300.1.1.1/32"}},
		{"everybody_is_no_ssh", []string{"--allow-cidr", "0.0.0.0/0"}, nil, nil, 2, []string{"--ssh-cidr is missing"}},
		{"two_architectures", []string{cidr, "--types", "c7a.large,c7g.large"}, nil, nil, 2, []string{"one image", "c7g.large", "arm64"}},
		{"no_type", []string{cidr, "--types", "large"}, nil, nil, 2, []string{"invalid instance type large"}},
		{"no_flag", []string{"--allow"}, nil, nil, 2, []string{"unknown flag --allow"}},
		{"unknown_image", []string{cidr, "--yes", "--ami", "ami-0badbadbad"}, nil, nil, 1, []string{"--ami ami-0badbadbad", "us-east-1", "InvalidAMIID.NotFound"}},
		{"image_of_another_architecture", []string{cidr, "--yes", "--ami", ownImage, "--types", "t4g.small"}, nil, nil, 2, []string{"is for amd64, but --types t4g.small is for arm64"}},
		{"no_answer", []string{cidr}, nil, nil, 2, []string{"--yes"}},
		{"a_type_that_no_zone_has", []string{cidr, "--yes", "--types", "c99.large"}, nil, nil, 1, []string{"no two zones", "c99.large"}},
		{"no_credentials", []string{cidr, "--yes"}, map[string]string{"GetCallerIdentity": "InvalidClientTokenId"}, nil, 1, []string{"InvalidClientTokenId", "sign in"}},
		{"not_allowed", []string{cidr, "--yes"}, map[string]string{"RunInstances": "UnauthorizedOperation"}, nil, 1, []string{"ec2:RunInstances", "UnauthorizedOperation", "scripts/teardown.sh --state"}},
		{"no_iam", []string{cidr, "--yes"}, map[string]string{"CreateRole": "AccessDenied"}, nil, 1, []string{"policy.json", "--instance-profile", "to resume", "security-group sg-"}},
		{"quota", []string{cidr, "--yes"}, map[string]string{"RunInstances/real": "VcpuLimitExceeded"}, nil, 1, []string{"quota", "VcpuLimitExceeded", "to resume"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			p := d.place(row.name)
			d.proxy.refuse(row.fail)
			defer d.proxy.refuse(nil)
			plain := d.env
			d.env = append(slices.Clone(plain), row.env...)
			r := d.run(t, p, "setup.sh", row.args...)
			d.env = plain
			if r.code != row.code {
				t.Errorf("exit code %d, want %d: %s", r.code, row.code, r)
			}
			for _, want := range row.want {
				if !strings.Contains(r.out, want) {
					t.Errorf("it does not say %q: %s", want, r)
				}
			}
			d.proxy.refuse(nil)
			if _, err := os.Stat(p.state); err != nil {
				if w := writes(r.calls); len(w) > 0 {
					t.Errorf("it asks for %v", w)
				}
				return
			}
			if r := d.run(t, p, "teardown.sh", "--yes"); r.code != 0 || !strings.Contains(r.out, "0 left") {
				t.Errorf("teardown: exit code %d: %s", r.code, r)
			}
		})
	}
	if left := d.everything(t); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// TestDeploy_rules checks the ports and permissions that the scripts' files grant.
func TestDeploy_rules(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile(jobstest.Path("scripts/deploy/rules"))
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for line := range strings.Lines(string(rules)) {
		f := strings.Fields(line)
		if len(f) == 0 || f[0] == "#" {
			continue
		}
		n++
		if len(f) < 5 || f[0] != "node" && f[0] != "worker" || f[1] != "in" && f[1] != "out" {
			t.Errorf("rule %q cannot be read", line)
			continue
		}
		if f[1] == "in" && (f[0] == "worker" || strings.ContainsAny(f[4], "./:")) {
			t.Errorf("rule %q lets somebody in by address", line)
		}
		if f[1] == "out" && strings.Contains(f[4], "/0") && f[3] != "egress" && (f[0] != "node" || f[3] != "443") {
			t.Errorf("rule %q lets everything out", line)
		}
		if f[3] == "22" && f[4] != "operator" {
			t.Errorf("rule %q opens port 22", line)
		}
	}
	if n < 8 {
		t.Errorf("%d rules", n)
	}

	text, err := os.ReadFile(jobstest.Path("scripts/deploy/policy.json"))
	if err != nil {
		t.Fatal(err)
	}
	filled := regexp.MustCompile(`@(TYPES|PLACES)@`).ReplaceAllString(string(text), `"x"`)
	var policy struct {
		Statement []struct {
			Sid, Effect      string
			Action, Resource any
			Condition        map[string]map[string]any
		}
	}
	if err := json.Unmarshal([]byte(filled), &policy); err != nil {
		t.Fatal(err)
	}
	for _, s := range policy.Statement {
		list := func(v any) (out []string) {
			if one, ok := v.(string); ok {
				return []string{one}
			}
			for _, x := range v.([]any) {
				out = append(out, x.(string))
			}
			return out
		}
		for _, a := range list(s.Action) {
			switch {
			case a == "ec2:TerminateInstances", a == "ec2:DescribeInstanceAttribute":
				if c := s.Condition["StringEquals"]; c["aws:ResourceTag/workmanager:cluster"] != "@CLUSTER@" || c["aws:ResourceTag/workmanager:role"] != "worker" {
					t.Errorf("%s allows %s for more than workers of the cluster: %v", s.Sid, a, c)
				}
			case strings.HasPrefix(a, "ec2:Describe"), a == "servicequotas:GetAWSDefaultServiceQuota":
				if s.Condition["StringEquals"]["aws:RequestedRegion"] == nil {
					t.Errorf("%s: %s in all regions", s.Sid, a)
				}
				continue
			case a == "ec2:CreateTags":
				if s.Condition["StringEquals"]["ec2:CreateAction"] != "RunInstances" {
					t.Errorf("%s tags what is not just launched", s.Sid)
				}
			case a != "ec2:RunInstances" && a != "servicequotas:GetServiceQuota":
				t.Errorf("%s allows %s", s.Sid, a)
			}
			for _, r := range list(s.Resource) {
				if r == "*" {
					t.Errorf("%s: %s of everything", s.Sid, a)
				}
				if a == "ec2:RunInstances" && strings.HasSuffix(r, ":instance/*") {
					c := s.Condition["StringEquals"]
					if c["aws:RequestTag/workmanager:cluster"] != "@CLUSTER@" || c["aws:RequestTag/workmanager:role"] != "worker" || c["ec2:MetadataHttpTokens"] != "required" || c["ec2:InstanceType"] == nil {
						t.Errorf("%s launches more than workers: %v", s.Sid, c)
					}
				}
			}
		}
		if s.Effect != "Allow" {
			t.Errorf("%s: %s", s.Sid, s.Effect)
		}
	}
	if strings.Contains(string(text), "PassRole") {
		t.Error("nodes may hand on a role")
	}
}
