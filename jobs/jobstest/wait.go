package jobstest

import (
	"testing"
	"time"
)

// waitTimeout allows for a busy machine.
const waitTimeout = 2 * time.Minute

// Eventually waits until isDone returns true, or ends the test. what names the expected state.
func Eventually(tb testing.TB, what string, isDone func() bool) {
	tb.Helper()
	if !Poll(waitTimeout, isDone) {
		tb.Fatalf("timed out waiting for: %s", what)
	}
}

// Await returns the first result of get that isDone accepts, or ends the test and prints the last result.
func Await[T any](tb testing.TB, get func() T, isDone func(T) bool) (v T) {
	tb.Helper()
	ok := Poll(waitTimeout, func() bool {
		v = get()
		return isDone(v)
	})
	if !ok {
		tb.Fatalf("timed out; last value: %+v", v)
	}
	return v
}

// Poll reports whether isDone returns true within timeout. It calls isDone on the caller's goroutine,
// at intervals that grow from 1 to 20 ms. In a synctest bubble it advances the virtual time.
func Poll(timeout time.Duration, isDone func() bool) bool {
	start := time.Now()
	for !isDone() {
		elapsed := time.Since(start)
		if elapsed > timeout {
			return false
		}
		time.Sleep(min(time.Millisecond+elapsed/10, 20*time.Millisecond))
	}
	return true
}
