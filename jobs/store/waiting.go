package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// This file has the queries that report whose program jobs wait or run, and what they need. None of them
// reads a number of rows that grows with the queue.

// ReadyNeeds returns the needs of the kind's first ready job in each class. An empty owner matches all.
func (s *TaskTable) ReadyNeeds(ctx context.Context, kind, owner string) ([]jobs.Needs, error) {
	scope := readyScope{kind, owner}
	classes, err := s.readyClasses(ctx, scope)
	if err != nil {
		return nil, err
	}
	var needs []jobs.Needs
	for _, class := range classes {
		first, err := s.readyJobs(ctx, readyClass{readyScope: scope, class: class}, 1)
		if err != nil {
			return nil, err
		}
		for _, j := range first {
			needs = append(needs, j.Task.Needs)
		}
	}
	return needs, nil
}

// MaxReadyCount is where CountReadyOf stops counting.
const MaxReadyCount = maxCounted

const (
	countOwnedSQL = `
SELECT count(*) FROM (SELECT 1 FROM tasks INDEXED BY tasks_ready_owner WHERE phase = 0 AND owner IS NOT NULL AND owner = ?4 AND kind = ?1 AND class = ?2 LIMIT ?3)`
	countUnownedSQL = `SELECT count(*) FROM (SELECT owner FROM tasks WHERE phase = 0 AND kind = ?1 AND class = ?2 LIMIT ?3) WHERE owner IS NULL`
)

// CountReadyOf counts an owner's ready jobs of a kind and class. The empty owner selects the jobs without
// an owner; they have no index, so only the first MaxReadyCount jobs of the class are searched.
func (s *TaskTable) CountReadyOf(ctx context.Context, kind, owner string, class jobs.Class) (n int64, err error) {
	query, args := byOwner(owner, countUnownedSQL, countOwnedSQL, kind, int64(class), MaxReadyCount)
	err = s.read.QueryRowContext(ctx, query, args...).Scan(&n)
	return n, s.readError("count queued program jobs", err)
}

const openByOwnerSQL = `SELECT kind, owner, sum(jobs) FROM tallies WHERE rank = 0 GROUP BY kind, owner`

// OpenByOwner returns the number of open jobs by kind and owner, with the owner "" for jobs without one.
func (s *TaskTable) OpenByOwner(ctx context.Context) (map[string]map[string]int64, error) {
	open := map[string]map[string]int64{}
	err := s.eachRow(ctx, openByOwnerSQL, func(r scanner) error {
		var kind, owner string
		var n int64
		err := r.Scan(&kind, &owner, &n)
		if open[kind] == nil {
			open[kind] = map[string]int64{}
		}
		open[kind][owner] = n
		return err
	})
	return open, s.readError("count open program jobs", err)
}

const (
	// fewKinds is the number of kinds up to which OldestTaskOf reads them all.
	fewKinds = 16
	beganSQL = `SELECT kind, min(began_at) FROM tallies WHERE rank = 0 GROUP BY kind`
)

// OldestTaskOf is OldestTask for several kinds. No job is older than its tally, so of many kinds only those
// with the oldest tallies are read.
func (s *TaskTable) OldestTaskOf(ctx context.Context, kinds []string) (oldest time.Time, err error) {
	var began map[string]int64
	if len(kinds) > fewKinds {
		if began, err = countsByKey(ctx, s.query, beganSQL); err != nil {
			return oldest, s.readError("read the oldest program job", err)
		}
		kinds = slices.SortedFunc(slices.Values(kinds), func(a, b string) int { return cmp.Compare(began[a], began[b]) })
	}
	for _, kind := range kinds {
		if !oldest.IsZero() && began[kind] >= micros(oldest) {
			break
		}
		at, err := s.OldestTask(ctx, kind)
		switch {
		case err != nil:
			return time.Time{}, err
		case at.IsZero():
		case oldest.IsZero() || at.Before(oldest):
			oldest = at
		}
	}
	return oldest, nil
}

// EachLease calls f for each program job that is leased at either node.
func (s *TaskTable) EachLease(ctx context.Context, f func(kind, owner string, t *jobs.Task)) error {
	err := s.eachRow(ctx, allLeasedSQL, func(r scanner) error {
		t, err := scanTask(r)
		if err == nil {
			f(t.kind, t.owner, &t.Task)
		}
		return err
	})
	return s.readError("list leased program jobs", err)
}

// RunningAttempt is a leased job whose program has started.
type RunningAttempt struct {
	Kind, Owner, Run, Worker string
	Since                    time.Time
	Done                     float64 // reported progress, 0 to 1
}

// IsOverdue reports whether the attempt has run far longer than the mean duration without reporting progress.
func (a RunningAttempt) IsOverdue(now time.Time, meanSeconds float64) bool {
	return a.Done == 0 && jobs.IsOverdue(now.Sub(a.Since), meanSeconds)
}

// ProjectedSeconds extrapolates the remaining time from the reported progress. It returns 0 without
// progress, and while the mean duration still predicts the attempt's end.
func (a RunningAttempt) ProjectedSeconds(now time.Time, meanSeconds float64) float64 {
	age := now.Sub(a.Since)
	if a.Done == 0 || !jobs.IsOverdue(age, meanSeconds) {
		return 0
	}
	return min(age.Seconds()*(1-a.Done)/a.Done, jobs.MaxTimeout.Seconds())
}

const runningAttemptsSQL = `
SELECT j.id, t.kind, y.owner, y.run, coalesce(t.info ->> 'worker', ''), coalesce(t.info ->> 'since', ''), coalesce(t.info ->> 'done', 0)
FROM tasks AS t INDEXED BY tasks_due CROSS JOIN tallies AS y ON y.id = t.tally CROSS JOIN jobs AS j ON j.n = t.n
WHERE t.phase = 1 AND t.due IS NOT NULL`

// RunningAttempts returns the attempts that are running at either node.
func (s *Browser) RunningAttempts(ctx context.Context) ([]RunningAttempt, error) {
	invocations := s.Invocations()
	var running []RunningAttempt
	err := sqlrows.Each(ctx, s.query, runningAttemptsSQL, func(r scanner) error {
		var a RunningAttempt
		var id []byte
		var leasedAt string
		if err := r.Scan(&id, &a.Kind, &a.Owner, &a.Run, &a.Worker, &leasedAt, &a.Done); err != nil {
			return err
		}
		t := jobs.Task{Tags: jobs.Tags{Run: a.Run}, Worker: a.Worker}
		t.Since, _ = time.Parse(time.RFC3339Nano, leasedAt) // zero if missing
		if since, isStarted := invocations.Started(jobs.ID(id), a.Owner, &t); isStarted {
			a.Since = since
			running = append(running, a)
		}
		return nil
	})
	return running, s.readError("list running program jobs", err)
}
