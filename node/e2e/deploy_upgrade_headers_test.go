//go:build linux

package e2e

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
	"workmanager/web/api"
)

// releaseWithoutHeaders is the last release whose jobs have no headers.
const releaseWithoutHeaders = "ef5a8a64"

// submitTraced submits a job with the header "trace", and checks the response's Workmanager-Headers-Stored.
func (s *pairNode) submitTraced(kind, wantStored string) {
	s.T.Helper()
	r := s.Must(http.StatusCreated, "POST", "/v1/kinds/"+kind+"/jobs?label=gold", strings.NewReader("in"), api.HeaderHeaders, "trace=7f3a")
	if got := r.Header.Get(api.HeaderHeadersStored); got != wantStored {
		s.T.Fatalf("node %s: %s is %q, want %q", s.label, api.HeaderHeadersStored, got, wantStored)
	}
	s.p.awaitRedundant()
}

// takeTraced leases a job from submitTraced, checks its header, and returns the lease's path.
func takeTraced(n *harness.Node, kind, wantTrace string) string {
	n.T.Helper()
	lease, r := n.Take(kind, "lease=10m")
	var job api.LeasedJob
	harness.Decode(n.T, n.Must(http.StatusOK, "GET", lease, nil), &job)
	if job.Headers["trace"] != wantTrace || r.Header.Get(api.HeaderLabel) != "gold" {
		n.T.Fatalf("node %s leased %s with the headers %v and the label %q, want the trace %q", n.Addr, kind, job.Headers, r.Header.Get(api.HeaderLabel), wantTrace)
	}
	return lease
}

// Guarantee: deployment.
func TestUpgrade_headersNeverCostAJobOrThePeer(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, releaseWithoutHeaders)
	p := idlePair(t, "--workers", "0")
	p.b.binary = released
	p.a.up()
	p.b.up()
	p.inStep()
	finish := func(n *pairNode, kind, wantTrace string) {
		t.Helper()
		n.Must(http.StatusOK, "PUT", takeTraced(n.Node, kind, wantTrace), strings.NewReader("out"))
	}

	p.a.submitTraced("mixed", "false")
	finish(p.a, "mixed", "")
	p.b.submitTraced("mixed", "")
	finish(p.a, "mixed", "")

	p.b.upgrade()
	for _, n := range p.nodes() {
		n.submitTraced("upgraded", "true")
		finish(n.other(), "upgraded", "7f3a")
	}

	// After a downgrade, the earlier release gets the stored jobs, and its rows do not erase their headers.
	p.a.submitTraced("stored", "true")
	p.b.Stop()
	p.b.wipe()
	p.b.binary = released
	p.b.up()
	p.awaitRedundant()
	p.b.Must(http.StatusOK, "DELETE", takeTraced(p.b.Node, "stored", "")+"?back=true", nil)
	p.awaitRedundant()
	finish(p.a, "stored", "7f3a")
	p.a.submitTraced("downgraded", "false")
	finish(p.b, "downgraded", "")
	p.awaitRedundant()
	p.equal()
}
