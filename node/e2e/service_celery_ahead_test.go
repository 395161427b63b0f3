package e2e

import (
	"strconv"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

func TestCelery_leasesAheadWithoutHoldingUpTasks(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := start(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.url("")).unittest("test_ahead.Holding test_ahead.Settings")
}

func TestCelery_killDuringADrainRepeatsNoTask(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := start(t, t.TempDir(), nil, "--workers", "0")
	site := newCelerySite(t, "WORKMANAGER_NODE="+n.url(""), "SITE_KILLS="+strconv.Itoa(tier.Repeats(1, 10)))
	site.unittest("test_ahead.Kills")
}
