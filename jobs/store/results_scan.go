package store

import (
	"cmp"
	"context"
	"database/sql"
	"math"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// The feeds have no index by kind, so a page may need a long search. It reads a window of rows at a time, and holds no
// connection in between. That needs no snapshot, since a row whose outcome changes moves to the end of the feed.

const (
	// feedWindow is the number of rows that one query examines.
	feedWindow = 2048
	// freeWindows is how many windows need no admission. They serve the readers near the head, and dense pages.
	freeWindows = 2
	// maxFeedScan is how long a page is searched for, including the waits for admission.
	maxFeedScan = 2 * time.Second
	// feedEnd is the upper bound of the last window.
	feedEnd = math.MaxInt64
)

const (
	windowEndSQL      = `SELECT rseq FROM jobs WHERE rseq IS NOT NULL AND rseq > ?1 ORDER BY rseq LIMIT 1 OFFSET ?2`
	ownedWindowEndSQL = `SELECT rseq FROM jobs WHERE owner = ?3 AND rseq IS NOT NULL AND rseq > ?1 ORDER BY rseq LIMIT 1 OFFSET ?2`
	// goneSQL reads the highest rseq that retention has dropped.
	goneSQL = `SELECT coalesce((SELECT v FROM meta WHERE k = 'rseq_gone'), 0)`
)

// feedScan is the search for one page of a feed.
type feedScan struct {
	query  string // selects the rows with an rseq above ?1 and up to ?2
	filter []any  // its further arguments
	// take adds a row to the page, unless the page is full.
	take func(scanner) (at jobs.RSeq, fits bool, err error)

	last   jobs.RSeq // the rows up to here have been examined
	isFull bool
}

// readAfter runs a scan from the cursor of q. It returns a page with the next cursor, but leaves its Results empty.
func (s *ResultQueue) readAfter(ctx context.Context, q jobs.ResultsQuery, scan *feedScan) (page jobs.Results, _ error) {
	mark, err := ParseBookmark(q, s.chain)
	if err = cmp.Or(s.Err(), err); err != nil {
		return page, err
	}

	scan.last = mark.After
	page.More, err = s.scanFeed(ctx, q.Owner, scan)
	if err == nil && q.After != "" {
		var gone jobs.RSeq
		err = s.lookup(ctx, goneSQL).Scan(&gone) // after the rows, so that no deletion goes unreported
		page.Restarted = mark.IsLost || gone > mark.After
	}
	if err == nil {
		page.Cursor, err = mark.Next(scan.last, func(at jobs.RSeq) (jobs.ID, jobs.RSeq, error) { return s.pairAt(ctx, at) })
	}
	return page, s.readError("read results", err)
}

// scanFeed reads windows until the page is full, the feed ends or maxFeedScan has passed. It reports whether rows are left.
func (s *ResultQueue) scanFeed(ctx context.Context, owner string, scan *feedScan) (more bool, _ error) {
	head := s.ResultsHead()
	deadline := time.Now().Add(maxFeedScan)
	end := scan.last + feedWindow
	for n := 0; ; n++ {
		if end >= head {
			end = feedEnd
		}
		release := func() {}
		if n >= freeWindows {
			release = s.admitBy(ctx, deadline)
			if release == nil {
				return true, ctx.Err()
			}
		}
		err := s.scanWindow(ctx, scan, end)
		release()
		if err != nil || scan.isFull {
			return true, err
		}

		scan.last = max(scan.last, min(end, head))
		if end == feedEnd {
			return false, nil
		}
		// Count rows instead of positions, most of which may be deleted or another owner's.
		query, args := byOwner(owner, windowEndSQL, ownedWindowEndSQL, int64(scan.last), feedWindow-1)
		if err := s.lookup(ctx, query, args...).Scan(&end); err == sql.ErrNoRows {
			end = feedEnd
		} else if err != nil {
			return false, err
		}
	}
}

// admitBy waits for a slot of the slow lists. It returns nil if there is none by the deadline.
func (s *ResultQueue) admitBy(ctx context.Context, deadline time.Time) (release func()) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if ctx.Err() == nil {
		release, _ = s.browser.Admit(ctx, jobs.CostScan) // it fails only with ctx
	}
	return release
}

func (s *ResultQueue) scanWindow(ctx context.Context, scan *feedScan, end jobs.RSeq) error {
	args := append([]any{int64(scan.last), int64(end)}, scan.filter...)
	return sqlrows.Each(ctx, s.shortQuery, scan.query, func(from scanner) error {
		at, fits, err := scan.take(from)
		if !fits {
			scan.last, scan.isFull = at-1, true
			return cmp.Or(err, sqlrows.ErrStop)
		}
		scan.last = at
		return nil
	}, args...)
}
