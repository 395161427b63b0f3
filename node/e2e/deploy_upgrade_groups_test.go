//go:build linux

package e2e

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
)

// releaseWithoutGroups is the last release without groups and cron schedules.
const releaseWithoutGroups = "facb47ac"

// schema9Requests store what releaseWithoutGroups would ignore. status is that of an upgraded pair.
var schema9Requests = []struct {
	method, path, body string
	status             int
}{
	{"POST", "/v1/kinds/idle/jobs?group=g", "{}", http.StatusCreated},
	{"POST", "/v1/kinds/idle/jobs?group=g&parallel=true", "{}", http.StatusCreated},
	{"POST", "/v1/jobs", `{"kind": "idle", "data": "", "group": "g", "unique": true}`, http.StatusCreated},
	{"PUT", "/v1/schedules/nightly", `{"cron": "30 2 * * *", "kind": "idle"}`, http.StatusOK},
}

// Guarantee: groups, cron.
func TestUpgrade_groupsAndSchedulesWaitForBothNodes(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, releaseWithoutGroups)
	p := idlePair(t, "--workers", "0")
	for _, n := range p.nodes() {
		n.binary = released
		n.up()
	}
	p.inStep()

	p.a.upgrade()
	checkJobsRunAtEitherNode(t, p)
	for _, r := range schema9Requests {
		got := p.a.Must(http.StatusServiceUnavailable, r.method, r.path, strings.NewReader(r.body), "Content-Type", "application/json")
		if !strings.Contains(harness.Problem(t, got).Detail, "lacks groups and cron schedules: upgrade the peer") {
			t.Errorf("%s %s: %v, want advice to upgrade", r.method, r.path, got)
		}
	}
	p.b.Must(http.StatusUnprocessableEntity, "POST", "/v1/kinds/idle/jobs?group=g", strings.NewReader("{}"))

	p.b.upgrade()
	for _, n := range p.nodes() {
		for _, r := range schema9Requests {
			n.Must(r.status, r.method, r.path, strings.NewReader(r.body), "Content-Type", "application/json")
		}
		n.Must(http.StatusCreated, "POST", "/v1/kinds/mail/jobs?group=acct-7", strings.NewReader("from "+n.label))
		p.awaitRedundant()
	}
	for _, n := range p.nodes() {
		lease, got := n.other().Take("mail", "")
		if string(got.Body) != "from "+n.label {
			t.Fatalf("leased %v, want the job from node %s", got, n.label)
		}
		n.Must(http.StatusNoContent, "POST", "/v1/work/mail", nil)
		n.other().Must(http.StatusOK, "PUT", lease, strings.NewReader("sent"))
	}

	// Also after a restart, a node that has stored groups refuses the earlier release.
	p.b.Stop()
	p.b.wipe()
	p.a.Stop()
	p.a.up()
	p.b.binary = released
	p.b.up()
	harness.Poll(t, harness.SyncTimeout, "node b logs the refusal", func() string {
		if log := p.b.Log.String(); !strings.Contains(log, "node a needs groups and cron schedules") {
			return "its log is: " + log
		}
		return ""
	})
}
