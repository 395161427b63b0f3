package store

import (
	"context"
	"fmt"

	"workmanager/jobs"
)

// This file finds the failed attempts of jobs that are still open. Each query examines at most MaxEnds
// jobs of a phase.

// Retrying counts the jobs that wait for a retry, and their failed attempts.
type Retrying struct{ Jobs, Failures int64 }

const retryingSQL = `
SELECT kind, count(*), coalesce(sum(info ->> 'failures'), 0)
FROM (SELECT kind, info FROM tasks AS t INDEXED BY tasks_retrying WHERE %s AND %s LIMIT %d) GROUP BY kind`

// RetryingByKind counts the jobs that match f and wait for a retry.
func (s *Browser) RetryingByKind(ctx context.Context, f jobs.Filter) (map[string]Retrying, error) {
	sel := &selection{Filter: f, state: jobs.StateQueued}
	byKind := map[string]Retrying{}
	query := fmt.Sprintf(retryingSQL, waitingSQL[jobs.WaitRetrying], sel.inTallies(), MaxEnds)
	err := s.eachRow(ctx, query, func(r scanner) error {
		var kind string
		var n Retrying
		err := r.Scan(&kind, &n.Jobs, &n.Failures)
		byKind[kind] = n
		return err
	}, sel.args...)
	return byKind, s.readError("count retrying jobs", err)
}

// A job that becomes ready for a retry keeps its position in the queue. So it is near the front, where the query finds
// it in spite of the LIMIT.
const openAttemptedSQL = `
SELECT ` + taskColumns + ` FROM tasks AS t WHERE t.attempt > 0 AND (?2 = '' OR t.owner = ?2) AND t.n IN (
  SELECT n FROM (SELECT n FROM tasks INDEXED BY tasks_due WHERE ` + inTimedPhase + ` AND kind = ?1 LIMIT ?3)
  UNION ALL SELECT n FROM (SELECT n FROM tasks INDEXED BY tasks_ready WHERE ` + inReadyPhase + ` AND kind = ?1 LIMIT ?3))`

// OpenAttempted calls visit for the open jobs that have been leased before. It uses only the filter's kind and owner.
func (s *Browser) OpenAttempted(ctx context.Context, f jobs.Filter, visit func(*jobs.Task)) error {
	err := s.eachRow(ctx, openAttemptedSQL, func(r scanner) error {
		t, err := scanTask(r)
		if err == nil {
			visit(&t.Task)
		}
		return err
	}, f.Kind, f.Owner, MaxEnds)
	return s.readError("read the attempts of open jobs", err)
}
