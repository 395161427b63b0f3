//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_blockedWorkerKeepsItsLeasesAndAbandonedTaskFails(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL(""), "SITE_BINARY="+harness.Binary).unittest("test_leases")
}
