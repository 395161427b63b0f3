package store

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store/internal/sqlrows"
)

// Quarantined workers, and the jobs whose values must be recomputed, are stored to survive a restart. Each
// worker has one row, which applies to both nodes.

// Doubt is a job whose value must be recomputed. If Disputed, two different values were reported; otherwise
// the only value came from a worker that computed a wrong value for another job.
//
// A consumer would never see a correction, so consuming pulls skip the result until it is verified, or until an hour
// after Since. Doubts are not replicated: see pullWriter.oldest for the results of an absent home.
type Doubt struct {
	ID       jobs.ID
	Disputed bool
	Since    time.Time // zero means now; it is not read back
}

// Distrust is a set of changes to the quarantines and doubts that is committed together.
type Distrust struct {
	Quarantines []quarantine.Record // merged with the stored ones
	Doubts      []Doubt
	Cleared     []jobs.ID // jobs whose values no longer need recomputing
}

// Empty reports whether there is nothing to change.
func (d Distrust) Empty() bool { return len(d.Quarantines)+len(d.Doubts)+len(d.Cleared) == 0 }

const (
	// The columns are named after the fields of quarantine.Record, which explains them.
	quarantinesSQL = `SELECT worker, inside, turn, barred, since, node, by, reason, id, done, said, right FROM quarantines ORDER BY worker, inside`

	saveQuarantineSQL = `
INSERT INTO quarantines (worker, inside, turn, barred, since, node, by, reason, id, done, said, right)
VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12)
ON CONFLICT (worker, inside) DO UPDATE SET turn = ?3, barred = ?4, since = ?5, node = ?6, by = ?7, reason = ?8, id = ?9, done = ?10, said = ?11, right = ?12`

	dropQuarantineSQL = `DELETE FROM quarantines WHERE worker = ?1 AND inside = ?2`

	// A disputed job stays disputed.
	saveDoubtSQL = `INSERT INTO doubts (id, disputed, at) VALUES (?1, ?2, ?3) ON CONFLICT (id) DO UPDATE SET disputed = max(disputed, ?2)`
	dropDoubtSQL = `DELETE FROM doubts WHERE id = ?1`
	doubtsSQL    = `
SELECT d.id, d.disputed FROM doubts AS d LEFT JOIN jobs AS j ON j.id = d.id
ORDER BY d.disputed DESC, j.pulled, row_number() OVER (PARTITION BY d.at, j.pulled ORDER BY j.done_at DESC), d.at LIMIT ?1`
	countDoubtsSQL = `SELECT count(*) FROM doubts`
)

// Distrust commits the changes. If there are then more than quarantine.MaxRecords quarantines,
// quarantine.Bound selects those to drop.
func (s *Replica) Distrust(ctx context.Context, d Distrust) error {
	if d.Empty() {
		return nil
	}

	return s.write(ctx, len(d.Quarantines)+len(d.Doubts)+len(d.Cleared), func(w *writer) error {
		if err := w.merge.quarantine(d.Quarantines); err != nil {
			return err
		}

		for _, id := range d.Cleared {
			if err := w.db.exec(dropDoubtSQL, id[:]); err != nil {
				return err
			}
		}

		for _, doubt := range d.Doubts {
			if err := w.merge.recordDoubt(doubt); err != nil {
				return err
			}
		}
		return nil
	})
}

// recordDoubt records a job whose value is to be recomputed.
func (w *mergeWriter) recordDoubt(d Doubt) error {
	at := w.opt.Now()
	if !d.Since.IsZero() && d.Since.Before(at) {
		at = d.Since
	}
	return w.db.exec(saveDoubtSQL, d.ID[:], d.Disputed, micros(at))
}

// quarantine merges rows with the stored ones.
func (w *mergeWriter) quarantine(rows []quarantine.Record) error {
	if len(rows) == 0 {
		return nil
	}

	ctx := context.Background()
	was, err := readQuarantines(ctx, w.db.conn.QueryContext)
	if err != nil {
		return err
	}
	held := make(map[quarantine.Subject]quarantine.Record, len(was)+len(rows))
	for _, q := range was {
		held[q.Subject] = q
	}

	changed := map[quarantine.Subject]bool{}
	isNew := false
	for _, q := range rows {
		if m := quarantine.Merge(held[q.Subject], q); m != held[q.Subject] {
			isNew = isNew || IsNewQuarantine(held[q.Subject], m)
			held[q.Subject], changed[q.Subject] = m, true
		}
	}

	all := make([]quarantine.Record, 0, len(held))
	for _, q := range held {
		all = append(all, q)
	}
	kept, dropped := quarantine.Bound(all)

	for _, s := range dropped {
		if _, err := w.db.conn.ExecContext(ctx, dropQuarantineSQL, s.Worker, s.Inside); err != nil {
			return err
		}
	}
	for _, q := range kept {
		if !changed[q.Subject] {
			continue
		}
		if _, err := w.db.conn.ExecContext(ctx, saveQuarantineSQL, q.Worker, q.Inside, int64(q.Turn), q.Barred, micros(q.Since), q.Node, q.By, q.Reason,
			blobIf(q.ID != jobs.ID{}, q.ID[:]), int64(q.Done), blobIf(q.Said != quarantine.Print{}, q.Said[:]), blobIf(q.Right != quarantine.Print{}, q.Right[:])); err != nil {
			return err
		}
	}

	if isNew {
		return w.setSweepStage(SweepLocal)
	}
	return nil
}

// IsNewQuarantine reports whether a worker was quarantined between two versions of its row, even if that has been
// lifted since.
func IsNewQuarantine(was, now quarantine.Record) bool {
	if now.Barred && !was.Barred {
		return true
	}
	return now.Turn > was.Turn+1
}

// Quarantines returns all rows, including lifted quarantines.
func (s *Replica) Quarantines(ctx context.Context) ([]quarantine.Record, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	rows, err := readQuarantines(ctx, s.read.QueryContext)
	return rows, s.readError("read quarantines", err)
}

// Doubts returns up to limit jobs whose values must be recomputed: the disputed jobs first, then those that no
// consumer has pulled. Within each group the quarantines take turns, each with its newest results first, since a worker
// that goes bad is wrong at the end.
func (s *Replica) Doubts(ctx context.Context, limit int) ([]Doubt, error) {
	out, err := sqlrows.Collect(ctx, s.query, doubtsSQL, func(r scanner) (d Doubt, err error) {
		var id []byte
		err = r.Scan(&id, &d.Disputed)
		copy(d.ID[:], id)
		return d, err
	}, limit)
	return out, s.readError("read doubts", err)
}

// CountDoubts returns the number of jobs whose values must be recomputed.
func (s *Replica) CountDoubts(ctx context.Context) (n int, err error) {
	err = s.lookup(ctx, countDoubtsSQL).Scan(&n)
	return n, s.readError("count doubts", err)
}

func readQuarantines(ctx context.Context, query sqlrows.QueryFunc) ([]quarantine.Record, error) {
	return sqlrows.Collect(ctx, query, quarantinesSQL, func(r scanner) (q quarantine.Record, err error) {
		var turn, since, done int64
		var id, said, right []byte
		err = r.Scan(&q.Worker, &q.Inside, &turn, &q.Barred, &since, &q.Node, &q.By, &q.Reason, &id, &done, &said, &right)
		q.Turn, q.Since, q.Done = uint64(turn), fromMicros(since), uint64(done)
		copy(q.ID[:], id)
		copy(q.Said[:], said)
		copy(q.Right[:], right)
		return q, err
	})
}
