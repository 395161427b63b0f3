package store

import (
	"bytes"
	"context"
	"crypto/sha512"
	"database/sql"
	"math/rand/v2"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/store/internal/sqlrows"
)

// An input or output of up to blobstore.SmallBytes is stored in its job's row of the SQL table "tasks". It then
// costs no statement and no index entry of its own. Attached files are always stored by hash, since
// many jobs share them: see blobs_refs.go.

// smallBlob returns the bytes that the row has for a hash, unverified, or nil.
func (t *taskRow) smallBlob(sum jobs.Value) []byte {
	switch {
	case t.smallOutput != nil && sum == t.Output.Sum: // first, so that a damaged kept input cannot hide an equal output
		return t.smallOutput
	case t.smallInput != nil && sum == t.Input.Sum:
		return t.smallInput
	}
	return nil
}

// smallColumn returns a pointer to the field of t that stores the blob: smallInput or smallOutput. It returns nil
// if the blob is not a small input or output.
func (t *taskRow) smallColumn(sum []byte, as role) *[]byte {
	switch {
	case as == asOutput && t.Output.Size <= blobstore.SmallBytes:
		return &t.smallOutput
	case as != asOutput && t.Input.Size <= blobstore.SmallBytes && bytes.Equal(sum, t.input):
		return &t.smallInput
	}
	return nil
}

// isByHash reports whether a blob of the job has a reference in the SQL table "names". A blob that is both
// the input and an attached file is stored in both ways.
func (t *taskRow) isByHash(sum []byte, as role) bool {
	if t.smallColumn(sum, as) == nil {
		return true
	}
	if as == asOutput {
		return false
	}
	for file := range slices.Chunk(t.files, sumBytes) {
		if bytes.Equal(file, sum) {
			return true
		}
	}
	return false
}

// setSmallBlob stores b in the row, if the blob belongs there. A nil b deletes the blob.
func (w *refWriter) setSmallBlob(t *cachedTask, sum []byte, as role, b []byte) {
	column := t.smallColumn(sum, as)
	if column == nil {
		return
	}
	if *column == nil && b == nil {
		return
	}
	if !w.uncounted.contains(t.n) {
		w.used[t.owner] += int64(len(b) - len(*column))
	}
	*column = b
	t.unsaved |= taskChanged
}

// findSmallBlob returns the intact bytes of the small blob c, which the peer's row r references, or nil. It looks
// in r itself, then in the job's local row n, and then among the blobs stored by hash.
func (w *refWriter) findSmallBlob(r *jobs.Row, n int64, c jobs.Content) ([]byte, error) {
	isIntact := func(b []byte) bool { return int64(len(b)) == c.Size && sha512.Sum512(b) == c.Sum }
	if i := slices.IndexFunc(r.Small, isIntact); i >= 0 {
		return r.Small[i], nil
	}
	t, _, err := w.tasks.get(n)
	if b := t.smallBlob(c.Sum); err != nil || isIntact(b) {
		return b, err
	}
	var b []byte
	switch err := w.db.scan(&b, inlineBlobSQL, c.Sum[:]); {
	case err == sql.ErrNoRows, err == nil && !isIntact(b):
		return nil, nil
	default:
		return b, err
	}
}

// A client may attach the small input or output of one of its jobs to another job, by hash. Few
// clients do, and the indexes for that lookup cost each job a write to a random page. So they are created by the
// first such request, which blocks other writes while it reads all jobs.
const (
	indexSmallBlobsSQL = `
CREATE INDEX IF NOT EXISTS tasks_small_input  ON tasks (substr(input, 1, 6))  WHERE small_input  IS NOT NULL;
CREATE INDEX IF NOT EXISTS tasks_small_output ON tasks (substr(output, 1, 6)) WHERE small_output IS NOT NULL`

	ownedSmallBlobSQL = `
SELECT small_input FROM tasks WHERE small_input IS NOT NULL AND substr(input, 1, 6) = substr(?1, 1, 6) AND input = ?1 AND coalesce(owner, '') = ?2
UNION ALL
SELECT small_output FROM tasks WHERE small_output IS NOT NULL AND substr(output, 1, 6) = substr(?1, 1, 6) AND output = ?1 AND coalesce(owner, '') = ?2`
)

// ownedSmallBlob returns a blob from the row of one of the owner's jobs, unverified, or sql.ErrNoRows.
func (s *Blobs) ownedSmallBlob(ctx context.Context, owner string, sum jobs.Value) (b []byte, err error) {
	if !s.hasSmallIndexes.Load() {
		err := s.write(ctx, maxBatchRows, func(w *writer) error {
			_, err := w.db.conn.ExecContext(context.Background(), indexSmallBlobsSQL)
			return err
		})
		s.hasSmallIndexes.Store(err == nil) // if the disk is full, the search runs without the indexes
	}
	err = s.lookup(ctx, ownedSmallBlobSQL, sum[:], owner).Scan(&b)
	return b, err
}

const tasksAfterSQL = `SELECT ` + taskColumns + ` FROM tasks AS t WHERE t.n > ? AND t.n <= ? ORDER BY t.n LIMIT ?`

// verifySmallBlobs checks the hashes in up to limit rows, each at most once. Each call continues where
// the last has stopped, and the first begins at a random row.
func (s *Blobs) verifySmallBlobs(ctx context.Context, limit int64) error {
	var last int64
	if err := s.lookup(ctx, "SELECT coalesce(max(n), 0) FROM tasks").Scan(&last); err != nil {
		return s.readError("list blobs", err)
	}
	s.verifiedTo.CompareAndSwap(0, 1+rand.Int64N(last+1))
	start := s.verifiedTo.Load()
	for _, span := range [][2]int64{{start, last}, {0, start}} {
		for after := span[0]; limit > 0; {
			page, err := sqlrows.Collect(ctx, s.query, tasksAfterSQL, func(r scanner) (taskRow, error) { return scanTask(r) }, after, span[1], min(limit, blobPage))
			if err != nil {
				return s.readError("list blobs", err)
			}
			if len(page) == 0 {
				break
			}
			after = page[len(page)-1].n
			limit -= int64(len(page))
			s.verifiedTo.Store(after)
			if err := s.verifyRows(ctx, page); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Blobs) verifyRows(ctx context.Context, page []taskRow) error {
	for i := range page {
		t := &page[i]
		for _, sum := range []jobs.Value{t.Input.Sum, t.Output.Sum} {
			if !t.hasLost(sum) {
				continue
			}
			if err := s.handleLostBlob(ctx, sum, t.n, t.smallBlob(sum) != nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasLost reports whether the job needs the blob with this hash in its row, but the bytes are wrong or missing.
func (t *taskRow) hasLost(sum jobs.Value) bool {
	isRetryable := !t.Due.IsZero() && !t.InputKept
	needsInput := t.Phase != jobs.Over || isRetryable
	var c jobs.Content
	switch {
	case t.output != nil && !t.Expired:
		c = t.Output
	case t.output == nil && needsInput:
		c = t.Input
	}
	if c.Sum != sum || c.Size == 0 || c.Size > blobstore.SmallBytes {
		return false
	}
	return sha512.Sum512(t.smallBlob(sum)) != sum
}
