//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_stoppedWorkerFollowsAcksLate(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	site := newCelerySite(t, "WORKMANAGER_NODE="+n.URL(""), "SITE_BINARY="+harness.Binary)
	site.unittest("test_stops.Signals test_stops.UnderHandlers test_stops.EmbeddedWorker")
}

func TestCelery_forkedProcessesSendOverTLS(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	_, _, clients := harness.StartClosedNode(t, "alice")
	c := clients["alice"]
	site := newCelerySite(t, "WORKMANAGER_NODE="+c.URLs[0], "WORKMANAGER_TOKEN="+c.Token, "WORKMANAGER_CA="+c.CAFile,
		"SITE_FORKS=1000")
	site.unittest("test_stops.Forks")
}

func TestCelery_kindsTimeoutIsAHardLimit(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL(""), "SITE_BINARY="+harness.Binary).unittest("test_timeouts")
}
