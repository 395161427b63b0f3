//go:build linux

package e2e

import (
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// The ID that Django predicts in a transaction depends on the cluster and on the token's owner, so each version
// of Django gets a node with one of them.
func TestDjango_enqueues(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	runTests := func(t *testing.T, site djangoSite, environment string) {
		tests := site.manageUnder("env "+environment, "test --noinput shop.test_enqueue")
		if code := tests.Wait(10 * time.Minute); code != 0 {
			t.Errorf("exit code %d:\n%s", code, harness.Tail(tests.Log.String(), 20_000))
		}
	}
	t.Run("6 with a token", func(t *testing.T) {
		t.Parallel()
		site := newDjangoSite(t)
		_, _, clients := harness.StartClosedNode(t, "alice")
		c := clients["alice"]
		runTests(t, site, "WORKMANAGER_NODE="+c.URLs[0]+" WORKMANAGER_TOKEN="+shellWord(c.Token)+" WORKMANAGER_CA="+shellWord(c.CAFile))
	})
	t.Run("5.2 with a cluster", func(t *testing.T) {
		t.Parallel()
		site := newDjangoSiteWith(t, "WORKMANAGER_E2E_DJANGO5")
		n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0", "--cluster", "shop")
		runTests(t, site, "WORKMANAGER_NODE="+n.URL(""))
	})
}
