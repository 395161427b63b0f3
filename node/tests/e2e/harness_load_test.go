//go:build linux

package e2e

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// heavy is tier.Long for a test whose workers take all the CPU time they can get. scripts/check looks for
// the call in the test's own function, and runs the test alone. Such a test must not call t.Parallel.
func heavy(t *testing.T) {
	t.Helper()
	tier.Long(t)
}
