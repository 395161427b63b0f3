//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// mutedTest names the test whose nodes stop gossiping once they have met.
const mutedTest = "TestPair_withGossipMuted"

// Gossip carries only hints, so a pair without it is slower and just as correct.
func TestPair_withGossipMuted(t *testing.T) {
	tier.Soak(t)
	if t.Name() != mutedTest {
		t.Fatalf("the harness mutes only %s", mutedTest)
	}
	t.Run("keys", TestPair_keys)
	t.Run("keysUnderWay", TestPair_keysUnderWay)
	t.Run("consume", TestPair_consume)
	t.Run("purge", TestPair_purge)
	t.Run("results", TestPair_results)
	t.Run("steal", TestPair_steal)
	t.Run("takeOver", TestPair_takeOver)
}
