package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"workmanager/jobs"
)

// FailureGroup is the failed jobs that have the same error, apart from quoted values.
type FailureGroup struct {
	Error   string // the error of the job Example
	Jobs    int64
	LastAt  time.Time
	Example jobs.ID // the job that failed most recently
}

const failuresSQL = `SELECT err, done_at, id FROM jobs WHERE ` + inEndedIndex + ` AND rank = 1 /* failed */ ORDER BY created_at DESC LIMIT ?1`

// Failures reads up to limit of the newest failed jobs and groups them by error, most frequent first. It
// also returns the number of jobs read.
func (s *JobTable) Failures(ctx context.Context, limit int) ([]FailureGroup, int64, error) {
	if err := s.Err(); err != nil {
		return nil, 0, err
	}

	by, examined := map[string]*FailureGroup{}, int64(0)
	err := s.eachRow(ctx, failuresSQL, func(r scanner) error {
		var text string
		var at int64
		var id []byte
		if err := r.Scan(&text, &at, &id); err != nil {
			return err
		}

		examined++
		key := jobs.MaskQuoted(text)
		g := by[key]
		if g == nil {
			g = new(FailureGroup)
			by[key] = g
		}

		g.Jobs++
		if last := fromMicros(at); last.After(g.LastAt) {
			g.Error, g.LastAt = text, last
			copy(g.Example[:], id)
		}
		return nil
	}, limit)
	if err != nil {
		return nil, 0, s.readError("group failed jobs", err)
	}

	groups := make([]FailureGroup, 0, len(by))
	for _, g := range by {
		groups = append(groups, *g)
	}
	slices.SortFunc(groups, func(a, b FailureGroup) int {
		return cmp.Or(cmp.Compare(b.Jobs, a.Jobs), b.LastAt.Compare(a.LastAt), cmp.Compare(a.Error, b.Error))
	})

	return groups, examined, nil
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
