//go:build !mutants

package jobs

// broken reports whether a replication rule (see rulenames.go) is switched off, which is possible only
// in mutation tests, built with the tag mutants.
func broken(string) bool { return false }

// Broken is always false. Mutation tests replace Broken, to show that violating a rule is detected.
func Broken(string) bool { return false }
