package store

import (
	"context"

	"workmanager/jobs"
)

const unreadSQL = `
SELECT (SELECT count(*) FROM (SELECT 1 FROM jobs WHERE lseq > ?1 LIMIT ?4))
     + (SELECT count(*) FROM (SELECT 1 FROM jobs WHERE lseq > ?2 AND lseq <= ?3 LIMIT ?4))`

// CountUnread counts the rows of the feed that a cursor has not covered. A row counts once however often
// it has changed. A result of limit or more is a lower bound.
func (s *Replica) CountUnread(ctx context.Context, c jobs.Cursor, limit int64) (n int64, err error) {
	err = s.read.QueryRowContext(ctx, unreadSQL, int64(c.At), int64(c.BackAt), int64(c.BackTo), limit).Scan(&n)
	return n, s.readError("count unreplicated jobs", err)
}
