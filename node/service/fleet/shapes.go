package fleet

import (
	"maps"
	"slices"
	"strconv"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
)

// regularType matches the instance types whose cores and memory follow from the name. It captures the family, the
// multiplier and the size: "c", "2" and "xlarge" in c7a.2xlarge.
var regularType = lazyregexp.New(`^([cmr])[5-9][a-z-]*\.(?:metal-)?([0-9]*)(medium|large|xlarge|xl)$`)

// shapesOf returns upper bounds on a worker's cores and memory for each EC2 instance type. If the name does not
// imply the cores or the memory, that resource counts as unlimited until a worker of the type reports it.
func shapesOf(types []string) ec2.Shapes {
	out := ec2.Shapes{}
	for _, name := range types {
		resources := jobs.Needs{Arch: awscloud.ArchOf(name)}
		if m := regularType.FindStringSubmatch(name); m != nil {
			times, _ := strconv.Atoi(m[2]) // 0 if absent
			resources.Cores = max(times, 1) * map[string]int{"medium": 1, "large": 2, "xlarge": 4, "xl": 4}[m[3]]
			if name[:4] != "c5n." { // c5n has more memory than other c types
				gib := map[string]int64{"c": 2, "m": 4, "r": 8}[m[1]] * int64(resources.Cores)
				resources.Memory = gib << 30 / 64 * 63 // still an upper bound: Linux reserves more than 1/64 of the memory
			}
		}
		out[name] = resources
	}
	return out
}

// CorePrice returns the mean price of a core-hour in dollars, over the types with a price, or 0
// without prices or a fleet.
func (m *Manager) CorePrice() float64 {
	if m == nil {
		return 0
	}
	all, _ := m.cfg.prices() // validated at startup
	dollars, cores := 0.0, 0
	for name, resources := range shapesOf(slices.Collect(maps.Keys(all))) {
		if resources.Cores > 0 {
			dollars, cores = dollars+all[name], cores+resources.Cores
		}
	}
	return dollars / float64(max(cores, 1))
}
