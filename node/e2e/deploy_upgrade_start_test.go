package e2e

import (
	"fmt"
	"net/http"
	"path"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// releaseWithoutStarts is the last release that does not record the start of an attempt.
const releaseWithoutStarts = "ef5a8a64"

// reportStart reports the start of a lease from take, and checks the code of the line's error.
func (n *node) reportStart(lease string, want jobs.Code) {
	n.t.Helper()
	body := fmt.Sprintf(`{"lease":%q,"start":true}`, path.Base(lease))
	var line api.BatchLine
	decode(n.t, n.must(http.StatusOK, "POST", "/v1/leases", strings.NewReader(body), "Content-Type", "application/x-ndjson"), &line)
	var got jobs.Code
	if line.Error != nil {
		got = jobs.Code(line.Error.Code)
	}
	if got != want {
		n.t.Fatalf("a start at node %s: %+v, want the code %q", n.addr, line.Error, want)
	}
}

// Guarantee: deployment.
func TestUpgrade_startsNeverCostAJobOrThePeer(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	p.b.binary = buildCommit(t, releaseWithoutStarts)
	p.a.up()
	p.b.up()
	p.inStep()

	// run starts a job at node a, fails the attempt at failAt, and completes the next attempt at node b.
	run := func(kind string, failAt *pairNode, wantSecond jobs.Code) {
		t.Helper()
		id := p.b.submit(kind, "in")
		lease, _ := p.b.take(kind, "lease=10m")
		p.awaitRedundant()
		p.a.reportStart(lease, "")
		p.awaitRedundant()
		failAt.must(http.StatusOK, "DELETE", lease+"?reason=lost", nil)
		p.awaitRedundant()
		lease, _ = p.a.take(kind, "lease=10m")
		p.a.reportStart(lease, wantSecond)
		p.awaitRedundant()
		p.b.must(http.StatusOK, "PUT", lease, strings.NewReader("out"))
		p.a.awaitOutput(id, "out")
	}
	run("kept", p.a, jobs.CodeAlreadyStarted)
	run("dropped", p.b, "") // the earlier release drops the start when it changes the job

	p.b.submit("refused", "in")
	lease, _ := p.b.take("refused", "lease=10m")
	p.b.reportStart(lease, jobs.CodeInvalid)
	p.b.must(http.StatusOK, "PUT", lease, strings.NewReader("out"))

	p.b.upgrade()
	run("upgraded", p.b, jobs.CodeAlreadyStarted)
	p.awaitRedundant()
	p.equal()
}
