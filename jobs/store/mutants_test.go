//go:build mutants

package store_test

import (
	"os"

	"workmanager/jobs/mutant"
)

// Under scripts/mutants the rule named in the environment is switched off, and
// the suite must fail. Use -count=1: the test cache does not see this variable.
func init() { mutant.Break = os.Getenv("WORKMANAGER_BREAK") }
