package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
)

func TestCelery_blockedWorkerKeepsItsLeasesAndAbandonedTaskFails(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := start(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.url("")).unittest("test_leases")
}
