//go:build mutants

package sync

import (
	"testing"

	"workmanager/jobs/mutant"
)

// TestPauseMutants requires checkPause to fail if the node does not notice pauses.
func TestPauseMutants(t *testing.T) {
	if err := checkPause(t); err != nil {
		t.Fatalf("fails without a mutant: %v", err)
	}
	mutant.Break = mutant.RulePausedIsBehind
	defer func() { mutant.Break = "" }()
	if err := checkPause(t); err == nil {
		t.Errorf("mutant %s was not caught", mutant.Break)
	} else {
		t.Logf("mutant %s: %v", mutant.Break, err)
	}
}
