package doctor

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/ec2/ec2test"
)

// serveAccount points the SDK at the fake.
func serveAccount(t *testing.T, fake *ec2test.EC2) {
	t.Helper()
	server := httptest.NewServer(fake)
	t.Cleanup(server.Close)
	for name, value := range ec2test.Environment(server.URL) {
		t.Setenv(name, value)
	}
}

// launchInto launches an on-demand instance with 2 vCPUs as a worker of the cluster.
func launchInto(t *testing.T, cluster string, slot int) {
	t.Helper()
	cloud, err := awscloud.New(t.Context(), awscloud.Config{Cluster: cluster, Image: "ami-1", RootDevice: "/dev/xvda"})
	if err != nil {
		t.Fatal(err)
	}
	cfg := ec2.Config{Cluster: cluster, Types: []string{"t3.small"}, Subnets: []ec2.Subnet{{ID: "subnet-a"}}}
	if _, err := cloud.Launch(t.Context(), cfg.Request(slot, 0)); err != nil {
		t.Fatal(err)
	}
}

// awsFindings returns the findings of the AWS checks, one per line.
func awsFindings(t *testing.T, f Fleet) string {
	f.Kind, f.AMI, f.SecurityGroup, f.Subnets = "ec2", "ami-1", "sg-1", []string{"subnet-a=zone-1"}
	d := newDoctor(Config{Cluster: "test", Timeout: time.Minute})
	d.checkAWS(t.Context(), f)
	var lines strings.Builder
	for _, x := range d.findings {
		fmt.Fprintf(&lines, "%s %s: %s; %s\n", x.State, x.Check, x.What, x.Next)
	}
	return lines.String()
}

func TestCheckAWS_comparesQuotaWithMaxWorkers(t *testing.T) {
	fake := ec2test.New(ec2test.Options{})
	serveAccount(t, fake)
	launchInto(t, "other", 0)
	launchInto(t, "other", 1)
	launchInto(t, "test", 0) // counts towards --max-workers instead
	for _, row := range []struct {
		quota, maxWorkers int
		name              string
		spot              bool
		want              string
	}{
		{20, 8, "c8a.large", false, "ok quota: 16 of 20 on-demand vCPUs are free"},
		{19, 8, "c8a.large", false, "enough for 7 workers, but --max-workers is 8"},
		{5, 8, "c8a.large", false, "fail quota: 1 of 5 on-demand vCPUs are free for workers: too few for one c8a.large"},
		{5, 1, "c8a.medium", false, "ok quota"},
		{5, 0, "c8a.large", false, "ok quota"},
		{5, 8, "c8a.large", true, "warn quota: 1 of 5 on-demand vCPUs and 5 of 5 Spot vCPUs are free for workers: enough for 2 workers"},
		{5, 8, "g5.xlarge", false, "skip quota"},
	} {
		fake.SetVCPUQuotas(row.quota, 5)
		got := awsFindings(t, Fleet{Types: []string{row.name}, MaxWorkers: row.maxWorkers, Spot: row.spot})
		if !strings.Contains(got, row.want) {
			t.Errorf("%+v:\n%s", row, got)
		}
	}
}

func TestCheckAWS_explainsTheAccount(t *testing.T) {
	failing := func(action string, f *ec2test.Fault) func(ec2test.Call) *ec2test.Fault {
		return func(c ec2test.Call) *ec2test.Fault {
			if c.Action != action {
				return nil
			}
			return f
		}
	}
	for want, fault := range map[string]func(ec2test.Call) *ec2test.Fault{
		"ok AWS: may ec2:RunInstances":       ec2test.CompanyPolicy,
		"fail AWS: AWS is still verifying":   failing("RunInstances", ec2test.PendingVerification()),
		"warn quota: 5 of 5 on-demand vCPUs": failing("GetServiceQuota", ec2test.NoAppliedQuota()),

		"fail AWS: nothing is launched without the image's root device: no image ami-1": failing("DescribeImages", ec2test.ImageNotFound()),
		"L-1216C47A: it needs servicequotas:GetServiceQuota: AccessDeniedException: no": failing("GetServiceQuota", &ec2test.Fault{Code: "AccessDeniedException", Text: "no"}),
		"not checked: read quota L-1216C47A: TooManyRequestsException: no":              failing("GetServiceQuota", &ec2test.Fault{Code: "TooManyRequestsException", Text: "no"}),
	} {
		serveAccount(t, ec2test.New(ec2test.Options{Fault: fault}))
		if got := awsFindings(t, Fleet{Types: []string{"c8a.large"}, MaxWorkers: 8}); !strings.Contains(got, want) {
			t.Errorf("no %q in:\n%s", want, got)
		}
	}
}

func TestCheckAWS_dryRunHasProfileAndPublicAddress(t *testing.T) {
	serveAccount(t, ec2test.New(ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Profile == "admin" || c.Public {
			return ec2test.Unauthorized()
		}
		return nil
	}}))
	for want, f := range map[string]Fleet{
		"ok AWS: may ec2:RunInstances and iam:PassRole":                         {Profile: "photos"},
		"allow ec2:RunInstances and iam:PassRole for the role of profile admin": {Profile: "admin"},
		"fail AWS: may not ec2:RunInstances:":                                   {PublicIP: true},
	} {
		f.Types = []string{"c8a.large"}
		if got := awsFindings(t, f); !strings.Contains(got, want) {
			t.Errorf("no %q in:\n%s", want, got)
		}
	}
}

func TestAWS_deniedAttributeOnlyWarns(t *testing.T) {
	serveAccount(t, ec2test.New(ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action == "DescribeInstanceAttribute" {
			return ec2test.Unauthorized()
		}
		return nil
	}}))
	launchInto(t, "test", 0)

	got := awsFindings(t, Fleet{Types: []string{"t3.small"}})
	if !strings.Contains(got, "warn AWS: workers are admitted without") || strings.Contains(got, "fail AWS") {
		t.Errorf("want a warning and no failure, got:\n%s", got)
	}
}

func TestCheckAWS_onlyWarnsIfOnlySpotIsDenied(t *testing.T) {
	for want, allowsOnDemand := range map[string]bool{"warn AWS: Spot instances are denied": true, "fail AWS: may not ec2:RunInstances": false} {
		serveAccount(t, ec2test.New(ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
			if c.Action == "RunInstances" && (c.Spot || !allowsOnDemand) {
				return ec2test.Unauthorized()
			}
			return nil
		}}))

		got := awsFindings(t, Fleet{Types: []string{"c8a.large"}, MaxWorkers: 1, Spot: true})
		if !strings.Contains(got, want) {
			t.Errorf("got:\n%swant %q", got, want)
		}
	}
}
