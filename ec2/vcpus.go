package ec2

import (
	"strconv"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// multipleSize matches the sizes that are a multiple of xlarge.
var multipleSize = lazyregexp.New(`^(?:metal-)?([0-9]*)(?:xlarge|xl)$`)

// IsStandard reports whether an instance type counts towards EC2's quotas for the standard
// families. GPU types, for example, have other quotas.
func IsStandard(name string) bool {
	return Offer{Type: name}.quotaName() == Offer{Type: "c5"}.quotaName()
}

// StandardVCPUs returns the vCPUs that an instance of the type takes from a standard quota. It
// returns 0 for other families, and if the name does not imply a size. scripts/setup/quota.sh has the same rule.
func StandardVCPUs(name string) int {
	if !IsStandard(name) {
		return 0
	}
	family, size, _ := strings.Cut(name, ".")
	if m := multipleSize.FindStringSubmatch(size); m != nil {
		times, _ := strconv.Atoi(m[1]) // 0 for plain "xlarge", which has no multiplier
		return 4 * max(times, 1)
	}
	switch size {
	case "large":
		return 2
	case "medium":
		if strings.HasPrefix(family, "t") {
			return 2
		}
		return 1
	case "nano", "micro", "small":
		if family == "t2" {
			return 1
		}
		return 2
	}
	return 0
}

// WorkersWithin returns how many of the fleet's Max workers fit into the given free vCPUs of the
// standard quotas.
func (c Config) WorkersWithin(onDemand, spot int) int {
	for k := range c.Max {
		switch vcpus := StandardVCPUs(c.Offer(k).Type); {
		case vcpus == 0:
		case c.Spot && vcpus <= spot:
			spot -= vcpus
		case vcpus <= onDemand:
			onDemand -= vcpus
		default:
			return k
		}
	}
	return c.Max
}
