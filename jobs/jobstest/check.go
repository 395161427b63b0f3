package jobstest

import (
	"errors"
	"testing"
)

// Check ends the test if any error is not nil.
func Check(tb testing.TB, errs ...error) {
	if err := errors.Join(errs...); err != nil {
		tb.Helper()
		tb.Fatal(err)
	}
}

// Must returns v, and panics if err is not nil.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
