//go:build linux

package harness

import (
	"testing"
	"time"
)

// SyncTimeout is how long a pair may take to get in sync.
const SyncTimeout = 60 * time.Second

// Poll calls done until it returns "", and fails with what it said last if that
// has not come after d.
func Poll(t testing.TB, d time.Duration, what string, done func() string) {
	t.Helper()
	PollEvery(t, 10*time.Millisecond, d, what, done)
}

// PollSlowly is Poll for a lasting state that is expensive to read.
func PollSlowly(t testing.TB, d time.Duration, what string, done func() string) {
	t.Helper()
	PollEvery(t, 200*time.Millisecond, d, what, done)
}

// PollEvery is Poll with the given interval.
func PollEvery(t testing.TB, interval, d time.Duration, what string, done func() string) {
	t.Helper()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	end := time.Now().Add(d)
	for {
		left := done()
		if left == "" {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s: not within %v: %s", what, d, left)
		}
		<-tick.C
	}
}

// Pause waits for d. It is for the moment of a fault, never for an outcome.
func Pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	<-timer.C
}
