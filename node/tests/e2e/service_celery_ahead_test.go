//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_leasesAheadWithoutHoldingUpTasks(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL("")).unittest("test_ahead.Holding test_ahead.Settings")
}

func TestCelery_killDuringADrainRepeatsNoTask(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	site := newCelerySite(t, "WORKMANAGER_NODE="+n.URL(""), "SITE_KILLS=10")
	site.unittest("test_ahead.Kills")
}
