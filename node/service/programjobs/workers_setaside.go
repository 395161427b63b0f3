package programjobs

import (
	"context"
	"maps"
	"slices"

	"workmanager/jobs"
)

// SetAsideErrors maps each worker of SetAside to its last error. It reads the errors from the jobs, so that a purge
// erases them. An error is "" if its job is gone or cannot be read.
func (ws *Workers) SetAsideErrors(ctx context.Context) map[string]string {
	lastErrors := map[string]string{}
	for _, name := range ws.SetAside() {
		lastErrors[name] = ""
	}
	if len(lastErrors) == 0 {
		return nil
	}

	lastJobs := map[string]jobs.ID{}
	ws.mu.Lock()
	for key, r := range ws.records {
		if _, isListed := lastErrors[key.worker]; isListed && r.state == setAside {
			lastJobs[key.worker] = r.lastJob
		}
	}
	ws.mu.Unlock()

	tasks, _ := ws.taskTable.Tasks(ctx, slices.Collect(maps.Values(lastJobs))) // the store logs its errors
	for name, id := range lastJobs {
		for _, try := range tasks[id].Tries {
			if try.Worker == name && try.Error != "" {
				lastErrors[name] = try.Error
			}
		}
	}
	return lastErrors
}
