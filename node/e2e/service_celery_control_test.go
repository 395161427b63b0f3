//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
)

func TestCelery_channelsCarryCommandsAndEvents(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL("")).unittest("test_channels")
}

func TestCelery_workerExecutesCommands(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	tests := "test_commands.Prefork test_commands.Gevent test_commands.OwnWorker"
	if tier.IsSoak() { // in the gate, the comparison with Redis covers a pair
		tests = "test_commands"
	}
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL(""), "SITE_BINARY="+harness.Binary).unittest(tests)
}
