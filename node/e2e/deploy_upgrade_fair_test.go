//go:build linux

package e2e

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
)

// releaseWithoutFairKinds is the last release with schema 10.
const releaseWithoutFairKinds = "8b53eec8"

// The pair is rolled back one node at a time, as upgrading.md says, and node b is then upgraded again.
//
// Guarantee: deployment.
func TestUpgrade_rollbackKeepsTheJobsAndTheSettingOfAFairKind(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, releaseWithoutFairKinds)
	p := newPair(t, "--workers", "0")
	p.a.PutJSON("/v1/kinds/export/limit", `{"fair": true}`)
	for _, input := range []string{"flood 1", "flood 2", "flood 3", "flood 4", "flood 5", "flood 6", "small 1"} {
		label, _, _ := strings.Cut(input, " ")
		p.a.SubmitWith("export", "label="+label, input)
	}
	run := func(n *pairNode, inputs ...string) {
		t.Helper()
		for _, want := range inputs {
			lease, r := n.Take("export", "lease=10m")
			if string(r.Body) != want {
				t.Fatalf("node %s leased %v, want %q", n.label, r, want)
			}
			n.Must(http.StatusOK, "PUT", lease, nil)
		}
	}

	for _, n := range p.nodes() {
		p.awaitRedundant()
		n.Stop()
		n.binary = released
		old := harness.Launch(t, "the release", n.argv()...)
		if code := old.Wait(harness.DownTimeout); code == 0 || !strings.Contains(old.Log.String(), "this release knows up to 10") {
			t.Fatalf("the release on the new database: exit code %d, %s", code, old.Log.String())
		}
		n.wipe()
		n.up()
	}
	p.awaitRedundant()
	run(p.a, "flood 1", "flood 2")

	p.b.upgrade()
	small := p.b.SubmitWith("export", "label=small", "small 2")
	harness.Poll(t, harness.SyncTimeout, "node b has sorted the kind", func() string {
		if r := p.b.Must(http.StatusOK, "GET", "/v1/jobs/"+small+"/explain", nil); !strings.Contains(string(r.Body), "take turns") {
			return r.String()
		}
		return ""
	})
	run(p.b, "flood 3", "small 1", "flood 4", "small 2")
	p.awaitRedundant()
	run(p.a, "flood 5", "flood 6")
	p.awaitRedundant()
	p.equal()
}
