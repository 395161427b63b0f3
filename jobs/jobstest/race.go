package jobstest

import (
	"runtime/debug"
	"slices"
	"testing"
)

// IsRace reports whether the test binary has the race detector.
func IsRace() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// SkipIfRace skips a test that is slow under the race detector. Use it only if smaller tests in the
// same package exercise the same goroutines, so that those are still checked for races. A test of
// concurrent calls never uses it.
func SkipIfRace(t testing.TB) {
	t.Helper()
	if IsRace() {
		t.Skip("tier: too slow for the race detector")
	}
}
