package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"workmanager/jobs"
)

// FailureGroup is the failed jobs that have the same cause.
type FailureGroup struct {
	Error   string // the error of the job Example
	Jobs    int64
	FirstAt time.Time
	LastAt  time.Time
	Example jobs.ID // the job that failed most recently
}

const failuresSQL = `
SELECT err, coalesce((SELECT name FROM tasks WHERE n = jobs.n), ''), done_at, id
FROM jobs WHERE ` + inEndedIndex + ` AND rank = 1 /* failed */ ORDER BY created_at DESC LIMIT ?1`

// Failures reads up to limit of the newest failed jobs and groups them by cause, most frequent first. It
// also returns the number of jobs read.
func (s *JobTable) Failures(ctx context.Context, limit int) ([]FailureGroup, int64, error) {
	if err := s.Err(); err != nil {
		return nil, 0, err
	}

	type failure struct {
		err, key string
		at       int64
		id       []byte
	}
	var failures []failure
	jobsByKey := map[string]int64{}
	err := s.eachRow(ctx, failuresSQL, func(r scanner) error {
		var f failure
		var name string
		err := r.Scan(&f.err, &name, &f.at, &f.id)
		if f.err == "" { // the job was purged
			return err
		}

		f.key = jobs.ErrorKey(f.err, name)
		jobsByKey[f.key]++
		failures = append(failures, f)
		return err
	}, limit)
	if err != nil {
		return nil, 0, s.readError("group failed jobs", err)
	}

	causes := jobs.FoldErrorKeys(jobsByKey)
	by := map[string]*FailureGroup{}
	for _, f := range failures {
		g := by[causes[f.key]]
		if g == nil {
			g = new(FailureGroup)
			by[causes[f.key]] = g
		}

		g.Jobs++
		g.FirstAt = earliest(g.FirstAt, fromMicros(f.at))
		if last := fromMicros(f.at); last.After(g.LastAt) {
			g.Error, g.LastAt = jobs.StripColours(f.err), last
			copy(g.Example[:], f.id)
		}
	}

	groups := make([]FailureGroup, 0, len(by))
	for _, g := range by {
		groups = append(groups, *g)
	}
	slices.SortFunc(groups, func(a, b FailureGroup) int {
		return cmp.Or(cmp.Compare(b.Jobs, a.Jobs), b.LastAt.Compare(a.LastAt), cmp.Compare(a.Error, b.Error))
	})

	return groups, int64(len(failures)), nil
}

const aheadSQL = `SELECT count(*) FROM (SELECT 1 FROM jobs WHERE ` + inOpenIndex + ` AND home = ?1 AND priority = ?2 AND created_at < ?3 LIMIT ?4)`

// Ahead counts, up to limit, the open jobs of j's home that have a higher priority than j, or the same
// priority and are older.
func (s *JobTable) Ahead(ctx context.Context, j jobs.Job, limit int) (int, error) {
	sum := 0
	for p := jobs.MaxPriority; p >= int(j.Priority) && sum < limit; p-- {
		before := j.CreatedAt
		if p > int(j.Priority) {
			before = time.UnixMicro(1<<62 - 1)
		}
		var n int
		if err := s.read.QueryRowContext(ctx, aheadSQL, j.Home, p, micros(before), limit-sum).Scan(&n); err != nil {
			return 0, s.readError("count the jobs ahead in the queue", err)
		}
		sum += n
	}
	return sum, nil
}
