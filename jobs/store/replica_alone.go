package store

import (
	"context"

	"workmanager/jobs/store/internal/sqlrows"
)

// ForgetPeerSQL makes a restored database, of any schema, forget its peer. The next start inherits the peer's jobs.
const ForgetPeerSQL = `DELETE FROM peers; INSERT OR IGNORE INTO meta (k, v) VALUES ('restored_alone', 1)`

const (
	// inheritedSQL selects the hash jobs of other homes that may still need one: only a home leases a job, also after a
	// retry, and delivers its result to a consuming pull.
	inheritedSQL = `SELECT n FROM jobs WHERE n > ?1 AND home NOT IN ('', ?2) AND pulled = 0 AND purged = 0 ORDER BY n LIMIT ?3`
	// inheritBatch bounds the jobs that one transaction takes over.
	inheritBatch = 4096
)

// inheritFromPeer completes ForgetPeerSQL: it settles all that would wait for the peer. If it is interrupted, the next
// start repeats it.
func (s *Replica) inheritFromPeer(ctx context.Context) error {
	marks, err := s.w.db.int(ctx, "SELECT count(*) FROM meta WHERE k = 'restored_alone'")
	if err != nil || marks == 0 {
		return err
	}

	s.opt.Log.Info("this node was restored without its peer, and takes over the peer's jobs")
	for after := int64(0); ; {
		rows, err := sqlrows.Collect(ctx, s.read.QueryContext, inheritedSQL, sqlrows.Column[int64], after, s.opt.Node, inheritBatch)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			break
		}

		if err := s.write(ctx, len(rows), func(w *writer) error { return w.jobs.takeOverRows(rows) }); err != nil {
			return err
		}
		after = rows[len(rows)-1]
	}

	return s.write(ctx, 1, func(w *writer) error {
		if err := w.merge.abandonParked(); err != nil {
			return err
		}
		if err := w.floor.failObsoleteRows(); err != nil {
			return err
		}
		return w.db.exec("DELETE FROM meta WHERE k = 'restored_alone'")
	})
}

// takeOverRows makes this node the home of the jobs with these row numbers.
func (w *jobWriter) takeOverRows(rows []int64) error {
	for _, n := range rows {
		old, err := scanRow(w.db.row(rowByNSQL, n))
		if err != nil {
			return err
		}
		if _, err := w.takeOver(old); err != nil {
			return err
		}
	}
	return nil
}
