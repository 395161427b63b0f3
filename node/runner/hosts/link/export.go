package link

import (
	"slices"
	"strings"
)

// Exports reports whether Slurm gives a variable of this process to all hosts. With a remote login node,
// Slurm exports the variables of that login session instead.
func (g *Group) Exports(name string) bool {
	if !g.isSlurmLocal {
		return false
	}
	exported := []string{"ALL"}
	options, _ := g.cfg.Slurm.parseOptions() // Validate reports the error
	for _, o := range options {
		if o.is("--export") {
			exported = strings.Split(o.value, ",")
		}
	}
	return slices.ContainsFunc(exported, func(item string) bool {
		return strings.EqualFold(item, "ALL") || item == name || strings.HasPrefix(item, name+"=")
	})
}
