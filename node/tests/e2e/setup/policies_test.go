//go:build linux

package setup

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

var policyDir = jobstest.Path("scripts/deploy")

func TestDeploy_nodesMayDescribeOnlyWhatTheyUse(t *testing.T) {
	calls := harness.ReadText(t, jobstest.Path("ec2/awscloud", "calls.go"))
	policy := harness.ReadText(t, policyDir, "policy.json")

	for _, action := range regexp.MustCompile(`Describe\w+`).FindAllString(policy, -1) {
		if !strings.Contains(calls, action+"Input") {
			t.Errorf("policy.json allows %s, which no node calls", action)
		}
	}
}

func TestDeploy_keyIsUsableOnlyThroughEC2(t *testing.T) {
	var statement struct{ Condition map[string]map[string]string }
	if err := json.Unmarshal([]byte(harness.ReadText(t, policyDir, "kms.json")), &statement); err != nil {
		t.Fatal(err)
	}

	if got := statement.Condition["StringLike"]["kms:ViaService"]; got != "ec2.*.amazonaws.com" {
		t.Errorf("kms:ViaService is %q, want EC2", got)
	}
}

// Not every policy evaluator matches a wildcard in place of an ARN's resource type.
func TestDeploy_operatorHasNoWildcardResourceType(t *testing.T) {
	if strings.Contains(harness.ReadText(t, policyDir, "operator.json"), ":*/") {
		t.Error("operator.json has :*/ in an ARN; write :*")
	}
}
