package store

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"workmanager/jobs"
)

// resultsSQL returns the results of hash jobs. It excludes program jobs by their empty home rather than by
// kind, because the column kind is later in the row and so costs more to read.
const resultsSQL = `
SELECT id, result, iterations, done_at, rseq FROM jobs
WHERE rseq IS NOT NULL AND rseq > ?1 AND rseq <= ?2 AND +rank = 3 /* completed */ AND purged = 0 AND home <> '' ORDER BY rseq`

// Results returns the results after a cursor in rseq order. A client that follows the cursors at this node
// sees every result exactly once; a client that switches over from the peer sees some twice and misses none.
// A cursor that matches no recorded boot of the node, because the disk was lost or restored, restarts at the oldest
// result, and Restarted is set. After a long search, a page with More may be short or empty.
func (s *ResultQueue) Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error) {
	query, filter := byOwner(q.Owner, resultsSQL, ownedResultsSQL)
	if q.Kind != "" {
		filter = append(filter, q.Kind)
		query = strings.Replace(query, "home <> ''", fmt.Sprintf("kind = ?%d", 2+len(filter)), 1)
	}

	results := []jobs.Result{}
	var scan resultScanner
	page, err := s.readAfter(ctx, q, &feedScan{query: query, filter: filter, take: func(from scanner) (at jobs.RSeq, fits bool, err error) {
		r, err := scan.withSeq(from, &at)
		if err != nil || len(results) == q.Limit {
			return at, false, err
		}
		results = append(results, r)
		return at, true, nil
	}})
	if err == nil {
		page.Results = results
	}
	return page, err
}

const recentSQL = `
SELECT v1, iterations, result, owner, created_at, verified FROM jobs
WHERE rseq IS NOT NULL AND rseq > ? AND purged = 0 AND home <> '' ORDER BY rseq`

// Recent calls f with up to limit of the newest results, oldest first. Only V1, Iterations, Result, Owner,
// CreatedAt, Verified and Rank are set.
func (s *ResultQueue) Recent(ctx context.Context, limit int, f func(jobs.Job)) error {
	var v1, value, owner sql.RawBytes
	var created int64
	err := s.eachRow(ctx, recentSQL, func(r scanner) error {
		j := jobs.Job{Rank: jobs.Completed}
		if err := r.Scan(&v1, &j.Iterations, &value, &owner, &created, &j.Verified); err != nil {
			return err
		}
		copy(j.V1[:], v1)
		copy(j.Result[:], value)
		j.Owner = string(owner)
		j.CreatedAt = fromMicros(created)
		f(j)
		return nil
	}, int64(s.ResultsHead())-int64(limit))
	return s.readError("read recent results", err)
}
