//go:build linux

package e2e

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/web/api"
)

// Guarantee: lost-disks.
func TestUpgrade_lastReleaseKeepsAndForwardsSteps(t *testing.T) {
	p := besideLastRelease(t)
	job := p.a.SubmitWith("agent", "", "in")
	step := saveStep(p.a.Node, job, "", "plan")
	child := savedID(p.a.Must(http.StatusCreated, "POST", "/v1/kinds/child/jobs?parent="+job, nil, api.HeaderIdempotencyKey, "k/0"))
	suspendNext(p.a.Node, "agent", `{"children":{"k":1}}`)

	// The last release leases no step, runs the child, and is the only source of a new disk.
	p.b.Must(http.StatusNoContent, "POST", "/v1/work/@step", nil)
	p.a.leave()
	lease, _ := p.b.Take("child", "")
	p.b.Must(http.StatusOK, "PUT", lease, strings.NewReader("found"))
	p.a.wipe()
	p.a.up()
	p.awaitRedundant()

	p.a.Take("agent", "")
	if value := p.a.Must(http.StatusOK, "GET", "/v1/jobs/"+job+"/steps/"+step, nil).Body; string(value) != "plan" {
		t.Errorf("the step has the value %q", value)
	}
	if got := p.a.Job(child).Parent; got != job {
		t.Errorf("the child has the parent %q, want %s", got, job)
	}
}
