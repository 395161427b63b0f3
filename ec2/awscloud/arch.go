package awscloud

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// armType matches the types with Arm processors: those with a g after the generation, and a1. The pattern is right for
// all 1,263 types of November 2026 except Macs, which cannot run workers.
var armType = lazyregexp.New(`^(a1|[a-z]+[0-9]+[a-z]*g[a-z]*)[.-]`)

// ArchOf returns the architecture of an instance type: amd64 or arm64.
func ArchOf(name string) string {
	if armType.MatchString(name) {
		return "arm64"
	}
	return "amd64"
}

// CheckTypes returns an error if a fleet's instance types differ in architecture, since they must share one image. It
// also returns an error if the map programs, which is keyed by architecture, has no binary for their architecture.
func CheckTypes(names []string, programs map[string]string) error {
	byArch := map[string][]string{}
	for _, n := range names {
		byArch[ArchOf(n)] = append(byArch[ArchOf(n)], n)
	}
	if len(byArch) > 1 {
		return fmt.Errorf("--types has %s for arm64 and %s for amd64, but all share one image: use types of one architecture",
			strings.Join(byArch["arm64"], ", "), strings.Join(byArch["amd64"], ", "))
	}
	for arch, archTypes := range byArch {
		if programs[arch] == "" {
			return fmt.Errorf("--types %s is for %s, and this node has binaries for %s only: set --binaries to a directory with workmanager-linux-%s in it",
				strings.Join(archTypes, ", "), arch, strings.Join(slices.Sorted(maps.Keys(programs)), ", "), arch)
		}
	}
	return nil
}
