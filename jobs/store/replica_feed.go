package store

import (
	"context"
	"database/sql"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

const (
	// headsSQL reads the newest lseq and rseq of a snapshot, including rows
	// that retention has dropped.
	headsSQL = `
SELECT max(coalesce((SELECT max(lseq) FROM jobs), 0), coalesce((SELECT v FROM meta WHERE k = 'lseq_high'), 0)),
       max(coalesce((SELECT max(rseq) FROM jobs WHERE rseq IS NOT NULL), 0), coalesce((SELECT v FROM meta WHERE k = 'rseq_high'), 0))`

	feedSQL = `
SELECT ` + rowColumns + ` FROM jobs
WHERE lseq > ?1 AND lseq <= ?2 AND via IS NOT ?3 ORDER BY lseq LIMIT ?4`
)

// rowBytes is the approximate size of a row on the network.
const rowBytes = 250

// Feed returns the rows after a cursor, and the next cursor. New rows come first. Any remaining room is used for the
// backfill, the range of older rows that the peer has yet to read. All rows come from a single snapshot of the
// database, which is closed before Feed returns.
func (s *Replica) Feed(ctx context.Context, q jobs.FeedQuery) (jobs.Chunk, error) {
	if err := s.Err(); err != nil {
		return jobs.Chunk{}, err
	}
	tx, err := s.read.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return jobs.Chunk{}, s.readError("read the feed", err)
	}
	defer tx.Rollback() //nolint:errcheck // read-only
	c, err := s.feed(ctx, tx, q)
	return c, s.readError("read the feed", err)
}

func (s *Replica) feed(ctx context.Context, tx *sql.Tx, q jobs.FeedQuery) (jobs.Chunk, error) {
	var head jobs.LSeq
	var rhead jobs.RSeq
	if err := tx.QueryRowContext(ctx, headsSQL).Scan(&head, &rhead); err != nil {
		return jobs.Chunk{}, err
	}
	c := jobs.Chunk{Peer: s.opt.Node, From: q.Cursor, Boot: s.boot}
	c.Floor, _ = s.Floor()
	at, reset := s.chain.Resume(q.Cursor, head)
	c.Reset = reset
	limit := max(min(q.Rows, q.Bytes/rowBytes), 1)
	to := at.At
	bytes := max(q.Bytes, 1)
	live, err := s.readRange(ctx, tx, &c, to, head, q.Me, limit, &bytes)
	if err != nil {
		return jobs.Chunk{}, err
	}
	to, c.More = live, live < head
	back := at.BackAt
	if at.Refilling() && len(c.Rows) < limit && bytes > 0 {
		if back, err = s.readRange(ctx, tx, &c, at.BackAt, at.BackTo, q.Me, limit-len(c.Rows), &bytes); err != nil {
			return jobs.Chunk{}, err
		}
	}
	c.More = c.More || back < at.BackTo
	c.Next = at.Advance(s.boot, head, to, back)
	c.RCov, c.HasRCov = rhead, !c.More
	return c, nil
}

// readRange appends the rows with an lseq in (from, to] to c. It returns the lseq up to which it has read. That is
// the end of the range, or the last row's lseq if the row limit or the byte budget ran out first.
func (s *Replica) readRange(ctx context.Context, tx *sql.Tx, c *jobs.Chunk, from, to jobs.LSeq, me jobs.ID, limit int, bytes *int) (jobs.LSeq, error) {
	if from >= to {
		return to, nil
	}
	n, first := 0, len(c.Rows)
	var ns []int64
	err := sqlrows.Each(ctx, tx.QueryContext, feedSQL, func(from scanner) error {
		if *bytes <= 0 {
			return sqlrows.ErrStop
		}
		if s.opt.BeforeFeedRow != nil {
			s.opt.BeforeFeedRow()
		}
		r, err := scanRow(from)
		c.Rows, ns, n = append(c.Rows, r.toReplicated()), append(ns, r.n), n+1
		*bytes -= rowBytes + len(r.job.Rungs)
		return err
	}, int64(from), int64(to), me[:], limit)
	if err != nil {
		return 0, err
	}
	if n > 0 && (n == limit || *bytes <= 0) {
		to = c.Rows[len(c.Rows)-1].LSeq
	}
	fit, err := s.addBriefs(ctx, tx, c.Rows[first:], ns, bytes)
	if err == nil && fit < n {
		c.Rows = c.Rows[:first+fit]
		to = c.Rows[len(c.Rows)-1].LSeq
	}
	return to, err
}

// Chain returns the recorded boots (starts) of this node, oldest first. It does not change while
// the store is open.
func (s *Replica) Chain() jobs.BootChain { return s.chain }

// ID returns the random ID of this database file.
func (s *Replica) ID() jobs.ID { return s.id }

// replicatedSchema is the latest schema that changed what a node can store for its peer. Nodes compare their rows
// only if this number is equal, so a migration that affects only indexes or counters must not raise it.
const replicatedSchema = 9

// Schema returns the version of the schema that the node announces to its peer.
func (s *Replica) Schema() int { return replicatedSchema }

// readChain reads the boots.
func (w *writeConn) readChain(ctx context.Context) (jobs.BootChain, error) {
	chain, err := sqlrows.Collect(ctx, w.conn.QueryContext, "SELECT boot, start_lseq, start_rseq FROM boots ORDER BY n", func(r scanner) (b jobs.Boot, err error) {
		var id []byte
		err = r.Scan(&id, &b.StartLSeq, &b.StartRSeq)
		copy(b.ID[:], id)
		return b, err
	})
	return chain, wrap("read the boot chain", err)
}
