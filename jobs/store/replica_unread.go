package store

import (
	"context"

	"workmanager/jobs"
)

// unreadSQL takes the cursor's At, BackAt and BackTo, and a limit.
const unreadSQL = `
SELECT count(*), coalesce(sum(rank = 0 /* open */ AND EXISTS (
  SELECT 1 FROM tasks AS t WHERE t.n = unread.n AND t.info ->> 'opened_at' <= iif(?2 < ?3, ?2, ?1)
)), 0) FROM (
  SELECT n, rank FROM jobs WHERE lseq > ?1 UNION ALL SELECT n, rank FROM jobs WHERE lseq > ?2 AND lseq <= ?3 LIMIT ?4
) AS unread`

// CountUnread counts the jobs whose current state a reader at cursor c has yet to read. A job does not count if only
// its lease or its attempts have changed. If limit or more rows are unread, the result is limit.
func (s *Replica) CountUnread(ctx context.Context, c jobs.Cursor, limit int64) (int64, error) {
	var rows, onlyAttempts int64
	err := s.read.QueryRowContext(ctx, unreadSQL, int64(c.At), int64(c.BackAt), int64(c.BackTo), limit).Scan(&rows, &onlyAttempts)
	if rows < limit {
		rows -= onlyAttempts
	}
	return rows, s.readError("count unreplicated jobs", err)
}
