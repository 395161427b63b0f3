//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_jobStateIsTaskOutcome(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL("")).unittest("test_outcomes")
}

func TestCelery_waitsForItsResultBackendButNotForALastingError(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL(""), "SITE_REDIS="+startRedis(t)).unittest("test_backend")
}

func TestCelery_revokesAndPings(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0", "--max-open-jobs", "1000")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL("")).unittest("test_control")
}
