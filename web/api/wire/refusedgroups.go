package wire

import (
	"hash/maphash"

	"workmanager/jobs"
)

// MaxRefusedGroups is the number of groups that RefusedGroups records exactly.
const MaxRefusedGroups = 10_000

var groupSeed = maphash.MakeSeed()

// RefusedGroups is the set of job groups for which a line (one job) of a batch submission was refused. It keeps only
// hashes of the names. Once more than MaxRefusedGroups are added, it treats every group as refused. The zero value is
// empty.
type RefusedGroups struct {
	hashes       map[uint64]bool
	isOverflowed bool
}

// Add records that a line was refused. group is "" for a line without one.
func (r *RefusedGroups) Add(group string) {
	if group == "" || r.Check(group) != nil {
		return
	}
	if len(r.hashes) == MaxRefusedGroups {
		r.isOverflowed = true
		return
	}
	if r.hashes == nil {
		r.hashes = map[uint64]bool{}
	}
	r.hashes[maphash.String(groupSeed, group)] = true
}

// Check returns the error with which to refuse a later line of the group, or nil if that line may be stored.
func (r *RefusedGroups) Check(group string) error {
	switch {
	case group == "":
		return nil
	case r.hashes[maphash.String(groupSeed, group)]:
		return jobs.ErrEarlierRefused(group)
	case r.isOverflowed:
		return jobs.Errorf(jobs.CodeConflict, "lines of more than %s groups were refused, so all later lines with a group are; resolve the errors, and send the refused lines again", jobs.Commas(MaxRefusedGroups))
	}
	return nil
}
