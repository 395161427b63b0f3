package store

import (
	"context"
	"database/sql"
	"time"

	"workmanager/jobs/store/internal/sqlrows"
)

// Early deletion spares the unread jobs: those that have failed, and results that no consumer has pulled. Their
// retention restarts, as in Refresh. The peer reads that change before it agrees to a higher floor.

// spareDivisor bounds each sort of spared jobs to a part of all jobs. Otherwise a node without a consumer would fill
// its disk.
const spareDivisor = 10

const toSpareSQL = `
SELECT n FROM jobs INDEXED BY jobs_created WHERE ` + isExpired + ` AND done_at > ?2
AND (?3 AND rank = ` + rankFailed + ` AND purged = 0 OR ?4 AND ` + isPullable + `)`

// SpareUnread restarts the retention of the unread jobs that the given floor would delete, if they ended after
// endedAfter. It skips a sort that has more than a tenth of all jobs.
func (s *Replica) SpareUnread(ctx context.Context, floor, endedAfter time.Time) error {
	hashJobs := s.Counts()
	failed, unpulled := hashJobs.Failed, hashJobs.Completed-hashJobs.Pulled
	for _, k := range s.Kinds() {
		failed += k.Failed
	}
	most := s.countJobs() / spareDivisor

	rows, err := sqlrows.Collect(ctx, s.query, toSpareSQL, sqlrows.Column[int64], micros(floor), micros(endedAfter), failed <= most, unpulled <= most)
	if err != nil {
		return s.readError("look for failed jobs and unconsumed results", err)
	}
	_, err = s.changeInBackground(ctx, rows, func(w *writer, rows []int64) (int, error) {
		for _, n := range rows {
			if err := w.floor.spare(n); err != nil {
				return 0, err
			}
		}
		return len(rows), nil
	})
	return err
}

// spare restarts the retention of row n, unless the floor has passed it: the peer may then have deleted the row.
func (w *floorWriter) spare(n int64) error {
	old, err := scanRow(w.db.row(rowByNSQL, n))
	if err == sql.ErrNoRows {
		return nil
	}
	if err != nil || micros(old.job.Key()) < w.retention.floor.Load() {
		return err
	}

	spared := row{job: old.job, n: old.n, ext: old.ext}
	spared.job.GCAfter = w.rows.stamp()
	return w.jobs.put(old, &spared, false)
}
