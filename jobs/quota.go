package jobs

import (
	"maps"
	"slices"
)

// Quota is the size of a table that callers share. A caller is a client's name, or "" for the operators
// and for everyone at a node without tokens.
type Quota int

// reserveDivisor determines the part of a Quota that a caller gets even when the table is full.
const reserveDivisor = 100

// Share returns the most that a caller may have.
func (q Quota) Share(caller string) int {
	if caller == "" {
		return int(q)
	}
	return int(q) / CallerShare
}

// Allows reports whether a caller's count of entries is within the quota, given the table's total.
// A hundredth of the quota is always allowed, so that several callers together cannot lock out another.
func (q Quota) Allows(caller string, callerCount, total int) bool {
	if callerCount <= int(q)/reserveDivisor {
		return true
	}
	return callerCount <= q.Share(caller) && total <= int(q)
}

// QuotaUsage counts the entries of a table by caller. The zero value is empty.
type QuotaUsage struct {
	byCaller map[string]int
	total    int
}

// Acquire counts one more entry for a caller if q allows that, and reports whether it did.
func (u *QuotaUsage) Acquire(q Quota, caller string) bool {
	if !q.Allows(caller, u.byCaller[caller]+1, u.total+1) {
		return false
	}
	if u.byCaller == nil {
		u.byCaller = map[string]int{}
	}
	u.byCaller[caller]++
	u.total++
	return true
}

// Release undoes an Acquire.
func (u *QuotaUsage) Release(caller string) {
	u.total--
	u.byCaller[caller]--
	if u.byCaller[caller] == 0 {
		delete(u.byCaller, caller)
	}
}

// FairShare returns the most that any caller gets when a budget is divided among demands. Small demands
// are met in full, and the large ones share the rest equally.
func FairShare[Caller comparable](budget int, demands map[Caller]int) int {
	sorted := slices.Sorted(maps.Values(demands))
	left := budget
	for i, demand := range sorted {
		if equal := left / (len(sorted) - i); demand > equal {
			return equal
		}
		left -= demand
	}
	return budget
}

// TrimToBudget removes items until their sizes fit in a budget. Only callers above their FairShare lose any.
func TrimToBudget[T any](items []T, budget int, measure func(T) (caller string, size int)) []T {
	demands := map[string]int{}
	for _, item := range items {
		caller, size := measure(item)
		demands[caller] += size
	}
	share := FairShare(budget, demands)
	used := map[string]int{}
	return slices.DeleteFunc(items, func(item T) bool {
		caller, size := measure(item)
		if used[caller]+size > share {
			return true
		}
		used[caller] += size
		return false
	})
}

// MaxJSONBytes returns an upper bound on the total length of strings when they are encoded as JSON.
func MaxJSONBytes(texts ...string) (n int) {
	const escaped = len(`\u0000`)
	for _, text := range texts {
		n += len(`""`)
		for _, b := range []byte(text) {
			switch {
			case b < ' ', b > '~', b == '"', b == '\\', b == '<', b == '>', b == '&':
				n += escaped
			default:
				n++
			}
		}
	}
	return n
}
