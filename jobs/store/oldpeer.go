package store

import (
	"context"
	"database/sql"

	"workmanager/jobs"
)

// protoTicketTerms is the first protocol version whose tickets carry the action and the limits of their lease.
const protoTicketTerms = 4

// needsShortTickets reports whether there is a peer that may support only short tickets, as 0.4.0 and older do.
func (w *leaseWriter) needsShortTickets() bool {
	if p := w.tickets.opt.TicketPeer; p != nil {
		if version := p.PeerProtocol(); version > 0 {
			return version < protoTicketTerms
		}
	}
	return w.peer.hasPeer() && w.release.peerProtocol.Load() < protoTicketTerms
}

// PeerIsOlder reports whether the peer's release, as last reported, is 0.1.0, which lacks retries.
func (s *Replica) PeerIsOlder() bool { return s.release.olderPeer.Load() }

// NotePeer stores the value for PeerIsOlder.
func (s *Replica) NotePeer(ctx context.Context, older bool) error {
	err := s.saveMeta(ctx, "older_peer", older)
	if err == nil {
		s.release.olderPeer.Store(older)
	}
	return err
}

// Consume delivers up to top results, each once and oldest first. It begins with the jobs whose home is this node, and
// continues with those of the nodes in others, on whose behalf this node delivers results.
// It serves pulls beside a peer of 0.1.0. A repeated or concurrent call with the same non-empty key
// gets the same results, except results purged or dropped since. With an owner, only the owner's
// results are delivered, and the key is scoped to that owner.
func (s *ResultQueue) Consume(ctx context.Context, owner string, top int, key string, others ...string) ([]jobs.Result, error) {
	homes := append([]string{s.opt.Node}, others...)
	out := []jobs.Result{}
	hash := pullHash(owner, key)
	defer s.holds.rollback() // as the end of a hold does
	for whole := false; !whole; {
		var got []jobs.Result
		left := top - len(out)
		err := s.write(ctx, max(min(left, consumeBatchSize), 1), func(w *writer) (err error) {
			got, whole, err = w.pulls.consume(owner, left, hash, homes)
			return err
		})
		if err != nil {
			if len(out) > 0 { // earlier batches are already marked as pulled, so they must be returned
				return out, nil
			}
			return nil, err
		}
		if hash == nil { // with a key, readPulled below reads all its results, including those of earlier calls
			out = append(out, got...)
		}
	}
	if hash != nil {
		return s.readPulled(ctx, hash)
	}
	return out, nil
}

// PullKnown reports whether there was a consuming pull with this key before.
func (s *ResultQueue) PullKnown(ctx context.Context, owner, key string) (bool, error) {
	if err := s.Err(); err != nil {
		return false, err
	}
	var n int
	err := s.read.QueryRowContext(ctx, "SELECT count(*) FROM pulls WHERE key = ?", pullHash(owner, key)).Scan(&n)
	return n > 0, s.readError("look for a pull", err)
}

const (
	// In the SQL table "pulls", whole means that a pull has finished: no more results are added under its key.
	pullSQL       = `SELECT whole, length(ids) / 16 FROM pulls WHERE key = ?`
	appendPullSQL = `
INSERT INTO pulls (key, at, whole, ids) VALUES (?1, ?2, ?3, ?4)
ON CONFLICT (key) DO UPDATE SET whole = ?3, ids = CAST(ids || ?4 AS BLOB)`
)

// consume marks one batch of results as pulled, and reports whether the batch was the last. The argument left is the
// number of results that the pull still wants, and hash is its pullHash. Results that any earlier call has delivered
// under the same hash are subtracted from left.
func (w *pullWriter) consume(owner string, left int, hash []byte, homes []string) (got []jobs.Result, whole bool, err error) {
	ctx := context.Background()
	if hash != nil {
		var before int
		switch err := w.db.conn.QueryRowContext(ctx, pullSQL, hash).Scan(&whole, &before); {
		case err != nil && err != sql.ErrNoRows:
			return nil, false, err
		case whole:
			return nil, true, nil
		}
		left -= before
	}

	want := min(left, consumeBatchSize)
	if got, _, err = w.oldest(owner, want, homes, func(id jobs.ID) bool { return !w.holds.Held(id) }); err != nil {
		return nil, false, err
	}

	ids := make([]byte, 0, 16*len(got))
	for _, r := range got {
		if _, _, _, err := w.jobs.change(r.ID, w.pull); err != nil {
			return nil, false, err
		}
		ids = append(ids, r.ID[:]...)
	}

	whole = len(got) < want || want == left
	if hash != nil {
		if _, err := w.db.conn.ExecContext(ctx, appendPullSQL, hash, micros(w.opt.Now()), whole, ids); err != nil {
			return nil, false, err
		}
	}
	return got, whole, nil
}

// pull marks a row as delivered by this node.
func (w *pullWriter) pull(j jobs.Job) (jobs.Job, bool) {
	j, changed := j.Pull()
	if changed {
		j, _ = j.Rehome(w.opt.Node)
	}
	return j, changed
}

// readPulled returns the results that consuming pulls with a key have delivered.
func (s *ResultQueue) readPulled(ctx context.Context, hash []byte) ([]jobs.Result, error) {
	var ids []byte
	err := s.read.QueryRowContext(ctx, "SELECT ids FROM pulls WHERE key = ?", hash).Scan(&ids)
	if err != nil && err != sql.ErrNoRows { // no row: deleted by retention meanwhile
		return nil, s.readError("read a pull", err)
	}
	out := []jobs.Result{}
	for ; len(ids) >= 16; ids = ids[16:] {
		r, err := scanRow(s.lookup(ctx, getSQL, ids[:16]))
		if err == sql.ErrNoRows || err == nil && r.job.Purged {
			continue
		}
		if err != nil {
			return nil, s.readError("read a pull", err)
		}
		out = append(out, result(r.job))
	}
	return out, nil
}
