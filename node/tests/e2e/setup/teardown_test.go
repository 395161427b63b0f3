//go:build linux

package setup

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

const policyDenial = "AccessDenied: not authorized, with an explicit deny in a service control policy"

// iamDenial is a teardown in which IAM denies some actions.
type iamDenial struct {
	actions  string // separated by commas
	refusal  string // see awsProxy.refused
	hasState bool
}

func TestDeploy_teardownTerminatesInstancesIfIAMIsDenied(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	testIAMDenials(t, []iamDenial{
		{"GetInstanceProfile,GetRole", "AccessDenied", false},
		{"GetRole", policyDenial, true},
	})
}

func TestDeploy_teardownTerminatesInstancesWhicheverIAMCallIsDenied(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	var denials []iamDenial
	for _, action := range []string{"GetInstanceProfile", "GetRole", "RemoveRoleFromInstanceProfile", "DeleteInstanceProfile", "DeleteRolePolicy", "DeleteRole"} {
		// IAM answers InvalidClientTokenId to a session token without MFA, which EC2 accepts.
		for _, refusal := range []string{"AccessDenied", "AccessDeniedException", "UnauthorizedOperation", "InvalidClientTokenId", policyDenial} {
			denials = append(denials, iamDenial{action, refusal, false}, iamDenial{action, refusal, true})
		}
	}
	testIAMDenials(t, denials)
}

func testIAMDenials(t *testing.T, denials []iamDenial) {
	d := newDeployer(t, "us-east-1")
	d.env = append(d.env, "WORKMANAGER_SETTLE=0")
	for i, denial := range denials {
		code, _, _ := strings.Cut(denial.refusal, ":")
		t.Run(fmt.Sprintf("%s/%s/state=%t", denial.actions, code, denial.hasState), func(t *testing.T) {
			cluster := fmt.Sprintf("%06x", i)
			role := "wm-" + cluster + "-node"
			d.addNodeWithRole(t, cluster)
			p := place{t.TempDir()}
			if denial.hasState {
				harness.WriteText(t, filepath.Join(p.state, "settings"), "account="+d.account.id+"\ncluster="+cluster+"\nrole="+role+"\n")
			}

			refused := map[string]string{}
			for action := range strings.SplitSeq(denial.actions, ",") {
				refused[action] = denial.refusal
			}
			d.proxy.refuse(refused)
			r := d.run(t, p, "teardown.sh", "--yes", "--cluster", cluster, "--region", "us-east-1")

			if got := d.living(t, cluster); len(got) > 0 {
				t.Fatalf("got instances %v, want none: %s", got, r)
			}
			wantRun(t, r, 1)
			if denial.hasState {
				_, err := os.Stat(filepath.Join(p.state, "settings"))
				jobstest.Check(t, err)
			}

			_, summary, _ := strings.Cut(r.out, " left of "+cluster)
			wants := d.inventory(t, cluster)
			for action, kind := range map[string]string{"GetInstanceProfile": "instance-profile", "GetRole": "role"} {
				if refused[action] != "" {
					wants = append(wants, fmt.Sprintf("%s %s unknown: iam:%s failed (%s)", kind, role, action, code))
				}
			}
			for _, want := range wants {
				if !strings.Contains(summary, want) {
					t.Errorf("no %q in the last lines: %s", want, r)
				}
			}
		})
	}
}

// addNodeWithRole creates a cluster's node a, role and instance profile, much faster than setup does.
func (d *deployer) addNodeWithRole(t *testing.T, cluster string) {
	t.Helper()
	launch := url.Values{
		"Action": {"RunInstances"}, "ImageId": {ownImage}, "InstanceType": {"t3.small"}, "MinCount": {"1"}, "MaxCount": {"1"},
		"TagSpecification.1.ResourceType": {"instance"},
	}
	for i, tag := range [][2]string{{"cluster", cluster}, {"role", "node"}, {"node", "a"}} {
		launch.Set(fmt.Sprintf("TagSpecification.1.Tag.%d.Key", i+1), "workmanager:"+tag[0])
		launch.Set(fmt.Sprintf("TagSpecification.1.Tag.%d.Value", i+1), tag[1])
	}
	d.ask(t, launch)
	if got := d.living(t, cluster); len(got) != 1 {
		t.Fatalf("got instances %v, want one", got)
	}

	name := "wm-" + cluster + "-node"
	d.account.addProfile(name, "/", name)
	d.account.mu.Lock()
	defer d.account.mu.Unlock()
	d.account.roles[name].has = "{}"
}

// A role that cannot be read is no sign of a deployment in the default region.
func TestDeploy_teardownReportsAnEmptyDefaultRegionIfIAMIsDenied(t *testing.T) {
	t.Parallel()
	cmd := stubbedScript(t, `*' iam '*) echo 'An error occurred (AccessDenied)' >&2; exit 254 ;;`, "teardown.sh", "--yes", "--cluster", "abcdef")
	wantRun(t, runCommand(t, cmd), 1, "deployment abcdef not found in us-east-1")
}
