package store

import (
	"context"
	"maps"
	"time"

	"workmanager/jobs"
)

// This file finds out whether a worker lost a lease alone or together with others, and lists the leases of
// jobs that may be crashing their workers.

const (
	leasesByWorkerSQL = `
SELECT coalesce(info ->> 'worker', ''), count(*) FROM tasks INDEXED BY tasks_due WHERE ` + inLeasedPhase + ` GROUP BY 1`
	// repeatedLeasesSQL selects the leased jobs whose attempt number exceeds the argument.
	repeatedLeasesSQL = `
SELECT j.id, ` + taskColumns + ` FROM tasks AS t INDEXED BY tasks_due CROSS JOIN jobs AS j ON j.n = t.n
WHERE ` + inLeasedPhase + ` AND t.attempt > ?`
)

// expiryPass is one pass over the leases that are due.
type expiryPass struct {
	leases map[string]int64 // number of leases per worker before the pass expired any; nil until needed
}

// isShared reports whether the worker of a lease that expires holds other leases, or has lost others since
// this one began. The second case is needed because the leases of a crashed worker expire at different times.
func (w *leaseWriter) isShared(e *expiryPass, t *taskRow) (bool, error) {
	if e.leases == nil {
		leases, err := countsByKey(context.Background(), w.db.conn.QueryContext, leasesByWorkerSQL)
		if err != nil {
			return false, err
		}
		e.leases = leases
		maps.DeleteFunc(w.sharedLosses, func(worker string, _ time.Time) bool { return leases[worker] == 0 })
	}
	if e.leases[t.Worker] <= 1 {
		return w.sharedLosses[t.Worker].After(t.Since), nil
	}
	if w.sharedLosses == nil {
		w.sharedLosses = map[string]time.Time{}
	}
	w.sharedLosses[t.Worker] = w.clock.now()
	return true, nil
}

// EachLeasedSuspect calls f for each job that is suspected of crashing its workers (see
// jobs.Task.Isolation) and is leased at either node.
func (s *TaskTable) EachLeasedSuspect(ctx context.Context, f func(jobs.ID, *jobs.Task)) error {
	err := s.eachRow(ctx, repeatedLeasesSQL, func(r scanner) error {
		var id []byte
		t, err := scanTask(r, &id)
		if err == nil && t.Isolation() > 0 {
			f(idOf(id), &t.Task)
		}
		return err
	}, jobs.SuspectLosses)
	return s.readError("list leased program jobs", err)
}
