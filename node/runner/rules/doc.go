// Package rules makes the decisions of a run. Plan decides whether a job runs, Judge decides what becomes of an attempt's
// files, and Retry decides what follows a failure. The functions are pure: the caller gathers the facts, and acts on the result.
package rules
