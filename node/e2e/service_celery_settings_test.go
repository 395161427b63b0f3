package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
)

func TestCelery_workerChecksItsSettings(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := start(t, t.TempDir(), nil)
	newCelerySite(t, "WORKMANAGER_NODE="+n.url("")).unittest("test_settings")
	n.stop()
}
