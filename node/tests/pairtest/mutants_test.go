//go:build mutants

package pairtest

import (
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/mutant"
)

// TestProgramMutants switches off one rule at a time in the shipped code. The scenario that
// lists the rule must then fail.
func TestProgramMutants(t *testing.T) {
	defer func() { mutant.Break = "" }()
	all := slices.Concat(blobScenarios, claimScenarios, limitScenarios, groupScenarios, behindScenarios, moreBehindScenarios, livenessScenarios,
		slowScenarios, pauseScenarios, lagScenarios, startScenarios, restartScenarios)
	for _, s := range all {
		if len(s.mutants) == 0 {
			continue
		}
		mutant.Break = ""
		if err := runVirtualPair(t, 1, s.run); err != nil {
			t.Fatalf("%s: fails without a mutant: %v", s.name, err)
		}
		for _, mutant.Break = range s.mutants {
			if err := runVirtualPair(t, 1, s.run); err == nil {
				t.Errorf("%s: mutant %s was not caught", s.name, mutant.Break)
			} else {
				cause, _, _ := strings.Cut(err.Error(), "\n")
				t.Logf("mutant %s: %s", mutant.Break, cause)
			}
		}
	}
}
