//go:build mutants

package sync

import (
	"testing"

	"workmanager/jobs"
)

// TestPauseMutants requires checkPause to fail if the node does not notice pauses.
func TestPauseMutants(t *testing.T) {
	if err := checkPause(t); err != nil {
		t.Fatalf("fails without a mutant: %v", err)
	}
	jobs.Break = jobs.RulePausedIsBehind
	defer func() { jobs.Break = "" }()
	if err := checkPause(t); err == nil {
		t.Errorf("mutant %s was not caught", jobs.Break)
	} else {
		t.Logf("mutant %s: %v", jobs.Break, err)
	}
}
