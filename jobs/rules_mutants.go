//go:build mutants

package jobs

// Break is the rule that is switched off, "" for none. See node/internal/tools/sim.
var Break string

func broken(rule string) bool { return Break == rule }

// Broken reports whether a mutation test has switched off a replication rule.
func Broken(rule string) bool { return Break == rule }
