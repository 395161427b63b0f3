package store

import (
	"context"
	"database/sql"
	"fmt"
	"hash/fnv"
	"math/bits"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store/internal/sqlrows"
)

// Two nodes compare their data by digests of ranges of rows. A digest is computed from the columns,
// not from the stored row hash, which would be unchanged if the disk returned wrong data or the file
// was edited. The stored hash shows which of two differing rows is damaged.

const (
	// summaryBatchSize bounds the rows read in one snapshot, to about 3 ms of work: an open snapshot keeps the WAL from
	// restarting.
	summaryBatchSize = 512
	// repairBatchSize bounds the rows of one transaction of a repair.
	repairBatchSize = 250

	summarySQL = `
SELECT ` + rowColumns + `, rhash FROM jobs
WHERE created_at >= ?1 AND created_at < ?2 AND (created_at > ?1 OR n > ?3) ORDER BY created_at, n LIMIT ?4`

	rowWithHashSQL = `SELECT ` + rowColumns + `, rhash FROM jobs WHERE id = ?`

	// splitPointSQL finds the creation time of the row at an offset in a range. nextSplitPointSQL finds the next later
	// creation time, for when many rows share one.
	splitPointSQL     = `SELECT created_at FROM jobs WHERE created_at >= ?1 AND created_at < ?2 ORDER BY created_at LIMIT 1 OFFSET ?3`
	nextSplitPointSQL = `SELECT created_at FROM jobs WHERE created_at > ?1 AND created_at < ?2 ORDER BY created_at LIMIT 1`
	inRangeSQL        = `SELECT count(*) FROM jobs WHERE created_at >= ?1 AND created_at < ?2`

	recountSQL = `
SELECT home, rank, count(*), sum(pulled), sum((iterations - max(ck_done, 1)) & 0xffffffff), sum((iterations - max(ck_done, 1)) >> 32)
FROM jobs WHERE kind IS NULL GROUP BY home, rank`
	countsSQL = `SELECT home, open, failed, cancelled, completed, pulled, hi, lo FROM counts`
)

// checkedRow is a row, and whether the columns match the stored hash.
type checkedRow struct {
	row
	hash    int64 // computed from the columns
	damaged bool
}

// scanChecked reads a row followed by the hash.
func scanChecked(r scanner) (checkedRow, error) {
	var stored int64
	got, err := scanRow(scanMore{r, &stored})
	if err != nil {
		return checkedRow{}, err
	}
	s := checkedRow{row: got, hash: got.job.Hash()}
	s.damaged = s.hash != stored
	return s, nil
}

// scanMore scans one more column after the caller's columns.
type scanMore struct {
	r    scanner
	more any
}

func (s scanMore) Scan(to ...any) error { return s.r.Scan(append(to, s.more)...) }

// sum returns the contribution of a row to a digest. For a damaged row it adds a hash of the node's name, so that the
// digests of the two nodes differ.
func (s *Replica) sum(r *checkedRow) uint64 {
	if !r.damaged {
		return uint64(r.hash)
	}
	h := fnv.New64a()
	h.Write([]byte(s.opt.Node)) // never fails
	return uint64(r.hash) + h.Sum64()
}

// summarize calls visit for each row of a range that takes part in the comparison, as decided by of.Has. It returns
// false if the range has more than limit rows.
func (s *Replica) summarize(ctx context.Context, in replica.Range, of replica.Settled, limit int, visit func(*checkedRow)) (bool, error) {
	from, n, read := in.From, int64(-1), 0
	for read < limit {
		size := min(summaryBatchSize, limit-read)
		got, err := s.readBatch(ctx, from, in.To, n, size, func(r *checkedRow) {
			from, n = micros(r.job.CreatedAt), r.n
			if w := r.toReplicated(); of.Has(&w) {
				visit(r)
			}
		})
		if err != nil {
			return false, s.readError("compare jobs", err)
		}
		if read += got; got < size {
			return true, nil
		}
	}

	return false, nil
}

// readBatch reads a batch of rows in one snapshot and returns their number.
func (s *Replica) readBatch(ctx context.Context, from, to, n int64, size int, visit func(*checkedRow)) (int, error) {
	got := 0
	err := s.eachRow(ctx, summarySQL, func(from scanner) error {
		r, err := scanChecked(from)
		if err == nil {
			visit(&r)
			got++
		}
		return err
	}, from, to, n, size)
	return got, err
}

// Digest returns the digest of a range. It reads at most limit rows, and
// returns false if there are more.
func (s *Replica) Digest(ctx context.Context, in replica.Range, of replica.Settled, limit int) (replica.Digest, bool, error) {
	var d replica.Digest
	whole, err := s.summarize(ctx, in, of, limit, func(r *checkedRow) {
		d.Rows++
		d.Sum += s.sum(r)
	})
	return d, whole, err
}

// Sums returns each row's contribution to the digest of a range, or false if more than limit rows
// exist.
func (s *Replica) Sums(ctx context.Context, in replica.Range, of replica.Settled, limit int) ([]replica.RowSum, bool, error) {
	var sums []replica.RowSum
	whole, err := s.summarize(ctx, in, of, limit, func(r *checkedRow) {
		sums = append(sums, replica.RowSum{ID: r.job.ID, Sum: s.sum(r)})
	})
	return sums, whole, err
}

// Cuts returns at most limit ascending timestamps that split a range into parts. The argument every is the
// approximate number of rows per part; 0 splits the range into equal parts. Only an index is read.
func (s *Replica) Cuts(ctx context.Context, in replica.Range, every, limit int) ([]int64, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}

	if every == 0 {
		var rows int
		if err := s.read.QueryRowContext(ctx, inRangeSQL, in.From, in.To).Scan(&rows); err != nil {
			return nil, s.readError("count jobs", err)
		}
		every = max((rows+limit)/(limit+1), 1)
	}

	var cuts []int64
	for at := in.From; len(cuts) < limit; {
		var next int64
		err := s.read.QueryRowContext(ctx, splitPointSQL, at, in.To, every).Scan(&next)
		if err == nil && next <= at {
			err = s.read.QueryRowContext(ctx, nextSplitPointSQL, at, in.To).Scan(&next)
		}
		if err == sql.ErrNoRows {
			break
		}
		if err != nil {
			return nil, s.readError("split a range", err)
		}
		cuts, at = append(cuts, next), next
	}

	return cuts, nil
}

// Standings returns the state of rows for a comparison with the peer, in the order of ids. For a damaged row,
// Standing.Settled ignores the retention floor, because the row's times may be wrong.
func (s *Replica) Standings(ctx context.Context, ids []jobs.ID, of replica.Settled) ([]replica.Standing, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}

	stmt, err := s.read.PrepareContext(ctx, rowWithHashSQL)
	if err != nil {
		return nil, s.readError("read jobs to compare", err)
	}
	defer stmt.Close()

	out := make([]replica.Standing, len(ids))
	for i, id := range ids {
		r, err := scanChecked(stmt.QueryRowContext(ctx, id[:]))
		if err == sql.ErrNoRows {
			continue
		}
		if err != nil {
			return nil, s.readError("read jobs to compare", err)
		}

		w := r.toReplicated()
		if r.job.Kind != "" {
			whole, err := s.Version(ctx, id)
			if err != nil {
				return nil, err
			}
			if whole == nil {
				continue
			}
			w = *whole
		}

		out[i] = replica.Standing{Row: w, Found: true, Damaged: r.damaged, Settled: of.Has(&w) || r.damaged && w.LSeq <= of.Upto}
	}

	return out, nil
}

// readChecked reads a row from the database, not from the cache.
func (w *rowWriter) readChecked(id jobs.ID) (checkedRow, bool, error) {
	r, err := scanChecked(w.db.conn.QueryRowContext(context.Background(), rowWithHashSQL, id[:]))
	if err == sql.ErrNoRows {
		return checkedRow{}, false, nil
	}
	return r, err == nil, err
}

// Resend moves the given rows to the end of the feed, so that the peer reads them once more. It skips rows whose lseq
// is greater than upto, and returns the number of rows moved.
func (s *Replica) Resend(ctx context.Context, ids []jobs.ID, upto jobs.LSeq) (int, error) {
	n := 0
	for len(ids) > 0 {
		some := ids[:min(len(ids), repairBatchSize)]
		ids = ids[len(some):]

		sent := 0
		err := s.write(ctx, len(some), func(w *writer) error {
			sent = 0
			for _, id := range some {
				old, found, err := w.rows.readChecked(id)
				if err != nil {
					return err
				}
				if !found || old.lseq > upto {
					continue
				}

				r := row{job: old.job, n: old.n, ext: old.ext}
				if err := w.jobs.put(old.row, &r, false); err != nil {
					return err
				}
				sent++
			}
			return nil
		})
		if err != nil {
			return n, err
		}
		n += sent
	}

	return n, nil
}

// Adopt replaces locally damaged rows with exact copies sent by the given boot of the peer, and returns
// the changed rows. Intact rows are unchanged, and a purged row stays purged.
func (s *Replica) Adopt(ctx context.Context, boot jobs.ID, rows []jobs.Row) ([]jobs.Changed, error) {
	var changed []jobs.Changed
	for len(rows) > 0 {
		some := rows[:min(len(rows), repairBatchSize)]
		rows = rows[len(some):]

		var committed []jobs.Changed
		err := s.write(ctx, len(some), func(w *writer) error {
			from := len(w.rows.changed)
			for _, in := range some {
				if err := w.merge.adopt(boot, in); err != nil {
					return err
				}
			}
			committed = append(committed[:0], w.rows.changed[from:]...)
			return nil
		})
		if err != nil {
			return changed, err
		}
		changed = append(changed, committed...)
	}

	for i := range changed {
		s.opt.Log.Error("a damaged row was replaced by the peer's: the columns on this disk did not match their hash", "job", changed[i].Job.ID)
		if changed[i].Job.Purged {
			s.tryScrub()
		}
	}

	return changed, nil
}

func (w *mergeWriter) adopt(boot jobs.ID, in jobs.Row) error {
	old, found, err := w.rows.readChecked(in.Job.ID)
	if err != nil || !found || !old.damaged {
		return err
	}

	floor, _ := w.retention.Floor()
	if in.Job.Ended() && in.Job.Key().Before(floor) {
		return nil
	}

	if in.Job.Kind != "" && !old.job.Purged && !in.Job.Purged { // the row is applied when the blobs have arrived
		if err := w.jobs.remove(old.row); err != nil {
			return err
		}
		return w.receiveTask(in, boot, floor)
	}

	r := row{job: in.Job, n: old.n, ext: in.Ext, via: boot}
	if old.job.Purged && !in.Job.Purged {
		r.job, r.ext, r.via = jobs.Merge(old.job, in.Job), nil, jobs.ID{}
	}
	if raised, was := r.job.Raised(floor); was {
		r.job, r.via = raised, jobs.ID{}
	}

	w.rows.evictRow(in.Job.ID)
	return w.jobs.put(old.row, &r, false)
}

// Recount corrects the counters by counting the rows. The transactions that change rows maintain the
// counters, which therefore miss changes by another program. The writer keeps running during the count,
// since its commits change rows and counters equally and so preserve any discrepancy.
func (s *Replica) Recount(ctx context.Context) error {
	if err := s.tasks.recountKinds(ctx); err != nil {
		return s.readError("count program jobs", err)
	}
	if err := s.tasks.recountGroups(ctx); err != nil {
		return s.readError("count the jobs of groups", err)
	}

	wrong, shares, err := s.miscounted(ctx)
	if err != nil || len(wrong)+len(shares) == 0 {
		return s.readError("count jobs", err)
	}

	err = s.write(ctx, 1, func(w *writer) error {
		for home, by := range wrong {
			c := w.counts.edit(home)
			c.Open += by.Open
			c.Failed += by.Failed
			c.Cancelled += by.Cancelled
			c.Completed += by.Completed
			c.Pulled += by.Pulled
			c.Remaining = c.Remaining.Plus(by.Remaining)
		}

		for owner, by := range shares {
			s.jobTable.owned.changes[owner] += by
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("correct the counts: %w", err)
	}

	s.opt.Log.Warn("counts corrected: another program has changed rows", "homes", len(wrong), "owners", len(shares))
	if s.jobTable.sizeTracker.on.Load() {
		return s.jobTable.Size(ctx)
	}
	return nil
}

// miscounted returns the discrepancies in the counters of each home, and of each
// owner, as of one snapshot of the rows.
func (s *Replica) miscounted(ctx context.Context) (homes map[string]jobs.Counts, owners map[string]int64, err error) {
	if err := s.Err(); err != nil {
		return nil, nil, err
	}
	tx, err := s.read.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return nil, nil, err
	}
	defer tx.Rollback() //nolint:errcheck // read-only
	if homes, err = miscountedHomes(ctx, tx); err != nil {
		return nil, nil, err
	}
	owners, err = miscountedOwners(ctx, tx)
	return homes, owners, err
}

// miscountedHomes returns the discrepancy in each home's counters. The arithmetic wraps modulo 2^64 and 2^128.
func miscountedHomes(ctx context.Context, tx *sql.Tx) (map[string]jobs.Counts, error) {
	diffs := map[string]jobs.Counts{}
	err := sqlrows.Each(ctx, tx.QueryContext, recountSQL, func(r scanner) error {
		var home string
		var rank uint8
		var n, pulled int64
		var lo, hi uint64
		if err := r.Scan(&home, &rank, &n, &pulled, &lo, &hi); err != nil || home == "" { // program jobs have no home; see recountKinds
			return err
		}

		c := counts{Counts: diffs[home]}
		*c.of(jobs.Rank(rank)) += n
		c.Pulled += pulled
		if jobs.Rank(rank) == jobs.Open {
			c.Remaining = c.Remaining.Plus(jobs.Work{Hi: hi >> 32, Lo: hi << 32}).Add(lo)
		}
		diffs[home] = c.Counts
		return nil
	})
	if err != nil {
		return nil, err
	}

	err = sqlrows.Each(ctx, tx.QueryContext, countsSQL, func(r scanner) error {
		var home string
		var k jobs.Counts
		var hi, lo int64
		if err := r.Scan(&home, &k.Open, &k.Failed, &k.Cancelled, &k.Completed, &k.Pulled, &hi, &lo); err != nil {
			return err
		}

		c := diffs[home]
		c.Open -= k.Open
		c.Failed -= k.Failed
		c.Cancelled -= k.Cancelled
		c.Completed -= k.Completed
		c.Pulled -= k.Pulled
		var borrow uint64
		c.Remaining.Lo, borrow = bits.Sub64(c.Remaining.Lo, uint64(lo), 0)
		c.Remaining.Hi, _ = bits.Sub64(c.Remaining.Hi, uint64(hi), borrow)

		if c == (jobs.Counts{}) {
			delete(diffs, home)
		} else {
			diffs[home] = c
		}
		return nil
	})

	return diffs, err
}
