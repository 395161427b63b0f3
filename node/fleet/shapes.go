package fleet

import (
	"maps"
	"regexp"
	"slices"
	"strconv"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/jobs"
)

// regularType matches the types whose name tells their size: family, multiple and size.
var regularType = regexp.MustCompile(`^([cmr])[5-9][a-z-]*\.(?:metal-)?([0-9]*)(medium|large|xlarge|xl)$`)

// shapesOf returns the most that workers have on instance types. What a name does not tell has
// no limit until a worker of that type has said it.
func shapesOf(types []string) ec2.Shapes {
	out := ec2.Shapes{}
	for _, name := range types {
		has := jobs.Needs{Arch: awscloud.ArchOf(name)}
		if m := regularType.FindStringSubmatch(name); m != nil {
			times, _ := strconv.Atoi(m[2]) // none is once
			has.Cores = max(times, 1) * map[string]int{"medium": 1, "large": 2, "xlarge": 4, "xl": 4}[m[3]]
			if name[:4] != "c5n." { // which has more than its family
				gib := map[string]int64{"c": 2, "m": 4, "r": 8}[m[1]] * int64(has.Cores)
				has.Memory = gib << 30 / 64 * 63 // the kernel takes more than that
			}
		}
		out[name] = has
	}
	return out
}

// CorePrice returns the dollars of a core for an hour, on average of the types that have a
// price; 0 if none has, or there is no fleet.
func (m *Manager) CorePrice() float64 {
	if m == nil {
		return 0
	}
	all, _ := prices(m.cfg.Prices) // they were checked at the start
	dollars, cores := 0.0, 0
	for name, has := range shapesOf(slices.Collect(maps.Keys(all))) {
		if has.Cores > 0 {
			dollars, cores = dollars+all[name], cores+has.Cores
		}
	}
	return dollars / float64(max(cores, 1))
}
