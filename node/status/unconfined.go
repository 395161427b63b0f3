package status

import (
	"maps"
	"slices"

	"workmanager/web/api"
)

// unconfined counts, by cause, the workers that run programs from "program add" without a sandbox.
// FleetUnconfined, the cause for the worker processes that this node starts, is listed even with no worker.
func (r *Reader) unconfined() (list []api.Unconfined) {
	counts := map[string]int{}
	if cause := r.cfg.FleetUnconfined; cause != "" {
		counts[cause] = 0
	}
	if r.cfg.Unconfined != nil {
		maps.Copy(counts, r.cfg.Unconfined())
	}
	for _, cause := range slices.Sorted(maps.Keys(counts)) {
		list = append(list, api.Unconfined{Cause: cause, Workers: counts[cause], Fleet: cause == r.cfg.FleetUnconfined})
	}
	return list
}
