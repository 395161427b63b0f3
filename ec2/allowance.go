package ec2

import (
	"maps"
	"slices"
	"time"
)

// maxExtraLaunches is the number of launches beyond the hourly limit that are allowed in any hour.
const maxExtraLaunches = 3

// allowance lets a new version of a handler program exceed a non-zero hourly limit by one launch, so that
// a fix does not wait because of the launches of a broken version. Like the count of launches, it is not saved.
type allowance struct {
	// isUnused has the IDs of the versions that have become the newest since the last launch.
	isUnused map[string]bool
	// extra has the times of the latest launches beyond the limit.
	extra []time.Time
}

// eligibleVersions returns the IDs of the versions that may exceed the hourly limit now, for Input.Allowed.
func (a *allowance) eligibleVersions(now time.Time) map[string]bool {
	a.extra = slices.DeleteFunc(a.extra, func(at time.Time) bool { return now.Sub(at) >= time.Hour })
	if len(a.extra) >= maxExtraLaunches {
		return nil
	}
	return maps.Clone(a.isUnused)
}

// countLaunch uses up the allowance of every version, since a new worker starts all versions.
func (a *allowance) countLaunch(now time.Time, isExtra bool) {
	clear(a.isUnused)
	if isExtra {
		a.extra = append(a.extra, now)
	}
}
