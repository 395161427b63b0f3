package status

import (
	"maps"
	"slices"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/node/service/fleet"
	"workmanager/web/api"
)

const (
	// A version of a handler program is blocked if it fails to start; see ec2.VersionFailure.IsBlocked.
	blockedCause  = "a blocked version"
	blockedAdvice = "'workmanager fleet explain' shows why it fails to start; add a corrected version."
)

// findStranded returns the due jobs that have no worker and for which the fleet will launch none, by cause.
func findStranded(st *api.Status, stall ec2.Stall) (all []api.Stranded) {
	pauses := pausesOf(st)
	unserved := map[string]int64{}
	for _, k := range st.Kinds {
		if pauses.Of(k.Kind) == nil {
			unserved[k.Kind] = k.Unserved
		}
	}
	var limited int64 // jobs that wait because of a limit on the fleet's size
	if st.Workers == 0 && pauses.Of(jobs.ChainKind) == nil {
		limited = st.Queued
	}
	blocked := map[string]int64{} // by version
	for _, k := range stall.Kinds {
		limited += min(unserved[k.Kind], k.Queued-k.Unfit)
		if n := min(unserved[k.Kind], k.Unfit); n > 0 && k.Blocked != "" {
			blocked[k.Blocked] += n
		}
	}
	for _, version := range slices.Sorted(maps.Keys(blocked)) {
		all = append(all, api.Stranded{Jobs: blocked[version], Cause: blockedCause, Program: version, Advice: blockedAdvice})
	}
	if cause, advice := fleet.Limit(string(stall.Limit)); cause != "" && limited > 0 {
		if stall.Refusal != "" {
			cause += " (" + stall.Refusal + ")"
		}
		all = append(all, api.Stranded{Jobs: limited, Cause: cause, Refusal: stall.Refusal, Advice: advice})
	}
	return all
}
