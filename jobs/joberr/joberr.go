// Package joberr has the errors that control how a worker reports a failed attempt, and shortens long ones.
package joberr

import "errors"

// ErrFinal marks a job's error as permanent: a job whose error wraps ErrFinal is not retried. Stored
// failure reasons are searched for its text.
var ErrFinal = errors.New("permanent failure")

// Failed is a job's error together with the program's stderr. The nodes keep the tail of Stderr.
// It serves the same purpose as the separate type client.Failed, for packages that must not import HTTP code.
type Failed struct {
	Reason string
	Stderr []byte
}

// Error returns the reason.
func (f *Failed) Error() string { return f.Reason }

// Final returns an error with the text of err that also wraps ErrFinal, so that the job is not retried.
func Final(err error) error { return finalError{err} }

type finalError struct{ error }

func (f finalError) Unwrap() []error { return []error{f.error, ErrFinal} }
