// Package tier defines which tests run when. `go test ./...` is the quick tier, which
// tests each guarantee once. WORKMANAGER_E2E_LONG=1 adds the long tier, with real processes
// and faults. scripts/check sets the variable for the tests that use this package, as listed
// by scripts/longtests. WORKMANAGER_E2E_LONG=soak, set by `scripts/check --long`, adds more
// seeds and variants, the most costly tests, and the older releases.
// WORKMANAGER_E2E_LONG=slow adds only the tests that call [Slow], at the size of the quick tier.
package tier

import (
	"flag"
	"os"
	"testing"
)

// setting returns WORKMANAGER_E2E_LONG. It panics during package initialization: the test
// cache records only the environment read while tests run, and would reuse the quick tier's result for
// the long tier.
func setting() string {
	if !flag.Parsed() {
		panic("tier: used during package initialization; call it from a test")
	}
	return os.Getenv("WORKMANAGER_E2E_LONG")
}

// IsLong reports whether the long tier runs.
func IsLong() bool {
	return setting() != "" && setting() != "slow"
}

// Long skips a test that only the long tier runs.
func Long(t testing.TB) {
	t.Helper()
	if !IsLong() {
		t.Skip("tier: runs in the long tier, with WORKMANAGER_E2E_LONG=1")
	}
}

// Slow skips a test that costs seconds or depends on real time. Unlike with Long, the test also runs
// with WORKMANAGER_E2E_LONG=slow, which `scripts/check --long` sets for the race detector.
func Slow(t testing.TB) {
	t.Helper()
	if setting() == "" {
		t.Skip("tier: runs with WORKMANAGER_E2E_LONG=slow, and in the long tier")
	}
}

// IsSoak reports whether the long tier runs at soak size.
func IsSoak() bool {
	return setting() == "soak"
}

// Soak skips a test that is too slow for every run of scripts/check.
func Soak(t testing.TB) {
	t.Helper()
	if !IsSoak() {
		t.Skip("tier: runs in scripts/check --long, or with WORKMANAGER_E2E_LONG=soak")
	}
}

// Of returns its first argument in the quick tier and its second in the long tier. Prefer [Repeats],
// unless the larger size is worth its time in every run of scripts/check.
func Of(quick, long int) int {
	if IsLong() {
		return long
	}
	return quick
}

// Repeats returns gate, or soak if WORKMANAGER_E2E_LONG is "soak". It is for a test that only repeats
// itself with more seeds or variants: unlike Of, it does not make scripts/check run the test a second time.
func Repeats(gate, soak int) int {
	if IsSoak() {
		return soak
	}
	return gate
}
