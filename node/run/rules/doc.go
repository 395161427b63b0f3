// Package rules makes the decisions of a run: Plan whether a job runs, Judge what becomes of an attempt's
// files, and Retry what follows a failure. The functions are pure: the caller gathers the facts, and acts on the result.
package rules
