//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_workerChecksItsSettings(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil)
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL("")).unittest("test_settings")
	n.Stop()
}
