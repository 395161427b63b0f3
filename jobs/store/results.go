package store

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// resultsSQL returns the results of hash jobs. It excludes program jobs by their empty home rather than by
// kind, because the column kind is later in the row and so costs more to read.
const resultsSQL = `
SELECT id, result, iterations, done_at, rseq FROM jobs
WHERE rseq IS NOT NULL AND rseq > ?1 AND +rank = 3 AND purged = 0 AND home <> '' ORDER BY rseq LIMIT ?2`

// Results returns the results after a cursor in rseq order. A client that follows the cursors at this node
// sees every result exactly once; a client that switches over from the peer sees some twice and misses none.
// A cursor that matches no recorded boot of the node, because the disk was lost or restored, restarts at the oldest
// result, and Restarted is set.
func (s *ResultQueue) Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error) {
	results := []jobs.Result{}
	page, err := s.readAfter(ctx, q, func(tx *sql.Tx, after jobs.RSeq) (last jobs.RSeq, more bool, err error) {
		query, args := byOwner(q.Owner, resultsSQL, ownedResultsSQL, int64(after), q.Limit+1)
		if q.Kind != "" {
			args = append(args, q.Kind)
			query = strings.Replace(query, "home <> ''", fmt.Sprintf("kind = ?%d", len(args)), 1)
		}
		var scan resultScanner
		err = sqlrows.Each(ctx, tx.QueryContext, query, func(from scanner) error {
			if more = len(results) == q.Limit; more {
				return sqlrows.ErrStop
			}
			r, err := scan.withSeq(from, &last)
			results = append(results, r)
			return err
		}, args...)
		return last, more, err
	})
	if err == nil {
		page.Results = results
	}
	return page, err
}

// readAfter resolves the cursor of q to an rseq and passes it to the function read, which collects the rows. That
// function returns the rseq of the last row, and whether more rows follow. readAfter returns a page with the next
// cursor, but leaves its Results empty.
func (s *ResultQueue) readAfter(ctx context.Context, q jobs.ResultsQuery, read func(*sql.Tx, jobs.RSeq) (last jobs.RSeq, more bool, err error)) (jobs.Results, error) {
	if err := s.Err(); err != nil {
		return jobs.Results{}, err
	}
	tx, err := s.read.BeginTx(ctx, &sql.TxOptions{ReadOnly: true}) // the rows and the newest rseq need one snapshot
	if err != nil {
		return jobs.Results{}, s.readError("read results", err)
	}
	defer tx.Rollback() //nolint:errcheck // read-only
	mark, err := ParseBookmark(q, s.chain)
	if err != nil {
		return jobs.Results{}, err
	}
	var out jobs.Results
	if q.After != "" {
		var gone int64
		if err := tx.QueryRowContext(ctx, "SELECT coalesce((SELECT v FROM meta WHERE k = 'rseq_gone'), 0)").Scan(&gone); err != nil {
			return jobs.Results{}, s.readError("resolve the results cursor", err)
		}
		out.Restarted = mark.IsLost || jobs.RSeq(gone) > mark.After
	}
	last, more, err := read(tx, mark.After)
	if err != nil {
		return jobs.Results{}, s.readError("read results", err)
	}
	last = max(last, mark.After)
	out.More = more
	if !out.More { // everything was returned, so the cursor also passes results dropped by retention
		var head, rhead int64
		if err := tx.QueryRowContext(ctx, headsSQL).Scan(&head, &rhead); err != nil {
			return jobs.Results{}, s.readError("read results", err)
		}
		last = max(last, jobs.RSeq(rhead))
	}
	out.Cursor, err = mark.Next(last, func(at jobs.RSeq) (jobs.ID, jobs.RSeq, error) { return pairAt(ctx, tx, at) })
	if err != nil {
		return jobs.Results{}, s.readError("read results", err)
	}
	return out, nil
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
