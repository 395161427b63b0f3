package store

import (
	"context"
	"crypto/sha512"
	"database/sql"
	"io/fs"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/store/internal/sqlrows"
)

// The SQL table "contents" stores blobs by hash: small attached files, and medium inputs (see blobstore.IsMedium).
// A medium blob is a file unless the table has it. A blob that a job references
// may move from the table to a file, but never back. So a reader that asks the table first cannot miss it.

// IsFileSQL is true for the rows of the SQL table "names" whose blob should be a file. Its argument is blobstore.SmallBytes.
const IsFileSQL = `size > ? AND sum NOT IN (SELECT sum FROM contents)`

const (
	inlineBlobSQL  = `SELECT bytes FROM contents WHERE sum = ?`
	hasInlineSQL   = `SELECT EXISTS (SELECT 1 FROM contents WHERE sum = ?)`
	mediumSizesSQL = `SELECT length(bytes) FROM contents WHERE length(bytes) > ?`

	addInlineSQL    = `INSERT INTO contents (sum, bytes) VALUES (?, ?) ON CONFLICT (sum) DO NOTHING`
	repairInlineSQL = `UPDATE contents SET bytes = ?2 WHERE sum = ?1 AND bytes <> ?2`
	deleteInlineSQL = `DELETE FROM contents WHERE sum = ?`
	deleteUnusedSQL = `DELETE FROM contents WHERE sum = ?1 AND NOT EXISTS (SELECT 1 FROM names WHERE sum = ?1)`
)

// inlineUsage is the space of medium blobs in the database, or a change of it.
type inlineUsage struct {
	bytes     int64
	pageBytes int64 // with the unused parts of their pages
}

// add counts a blob of the given size, or with the sign -1 discounts it. It ignores small blobs.
func (u *inlineUsage) add(sign, size int64) {
	if size > blobstore.SmallBytes {
		u.bytes += sign * size
		u.pageBytes += sign * pageBytesOf(size)
	}
}

// pageBytesOf returns the part of the database file that a medium blob takes among others of its size. That is up to
// a third more than its size. See "Cell Payload Overflow Pages" in SQLite's description of its file format.
func pageBytesOf(size int64) int64 {
	const (
		page     = 4096
		usable   = page - 4 // of an overflow page
		minLocal = 489      // the least of a row that stays on its leaf page
		maxLocal = page - 35
		header   = 72 // the record's header and the hash
		cell     = 12 // a cell's own header and pointers
	)

	payload := header + size
	local := minLocal + (payload-minLocal)%usable
	if local > maxLocal {
		local = minLocal
	}

	overflowPages := (payload - local + usable - 1) / usable
	rowsPerLeaf := usable / (local + cell)
	return overflowPages*page + page/rowsPerLeaf
}

// loadInlineUsage counts the medium blobs in the database.
func (s *Blobs) loadInlineUsage(ctx context.Context) error {
	var usage inlineUsage
	err := sqlrows.Each(ctx, s.w.db.conn.QueryContext, mediumSizesSQL, func(r scanner) error {
		var size int64
		err := r.Scan(&size)
		usage.add(1, size)
		return err
	}, blobstore.SmallBytes)

	s.addInlineUsage(usage)
	return wrap("count the inputs in the database", err)
}

// addInlineUsage charges medium blobs to the room for files, and exempts them from the limits on the database.
func (s *Blobs) addInlineUsage(u inlineUsage) {
	if u != (inlineUsage{}) {
		s.files.AddInline(u.bytes)
		s.disk.inlineBytes.Add(u.pageBytes)
	}
}

// readInline returns the verified bytes of a blob from the row t, or else from the table. The error is
// blobstore.ErrDamaged, or fs.ErrNotExist if the database lacks the blob.
func (s *Blobs) readInline(ctx context.Context, t *taskRow, c jobs.Content) (b []byte, err error) {
	if c.Size > blobstore.MediumBytes {
		return nil, fs.ErrNotExist
	}

	b = t.smallBlob(c.Sum)
	if b == nil {
		err = s.lookup(ctx, inlineBlobSQL, c.Sum[:]).Scan(&b)
	}
	switch {
	case err == sql.ErrNoRows:
		return nil, fs.ErrNotExist
	case err != nil:
		return nil, s.readError("read a blob", err)
	case sha512.Sum512(b) != c.Sum:
		return nil, blobstore.ErrDamaged
	}
	return b, nil
}

// place stores a blob that gets a reference by hash. b has its bytes, or is nil if the blob is already stored.
// A medium blob that has a file is kept only there, so that an output that equals an input frees the input's place.
func (w *refWriter) place(c jobs.Content, b []byte) error {
	if blobstore.IsMedium(c.Size) && w.blobs.files.Has(c.Sum) && w.holdFile(c.Sum) {
		return w.deleteInline(deleteInlineSQL, c)
	}
	if b == nil {
		return nil
	}
	return w.saveInline(c.Sum, b)
}

// holdFile reports whether a blob has a file, and keeps that until the transaction ends.
func (w *refWriter) holdFile(sum jobs.Value) bool {
	h, exists := w.blobs.files.Hold(sum)
	if exists {
		w.held = append(w.held, h)
	}
	return exists
}

// saveInline stores a blob in the table, or replaces a damaged copy.
func (w *refWriter) saveInline(sum jobs.Value, b []byte) error {
	isNew, err := w.db.change(addInlineSQL, sum[:], b)
	if err != nil {
		return err
	}
	if !isNew {
		return w.db.exec(repairInlineSQL, sum[:], b)
	}

	w.inline.add(1, int64(len(b)))
	return nil
}

// deleteInline runs deleteInlineSQL or deleteUnusedSQL.
func (w *refWriter) deleteInline(query string, c jobs.Content) error {
	isDeleted, err := w.db.change(query, c.Sum[:])
	if isDeleted {
		w.inline.add(-1, c.Size)
	}
	return err
}

// deleteInlineBlobs deletes the blobs in the table that lost their last reference in this transaction.
func (w *refWriter) deleteInlineBlobs() error {
	for _, c := range w.unreferenced {
		if c.Size > blobstore.MediumBytes {
			continue
		}
		if err := w.deleteInline(deleteUnusedSQL, c); err != nil {
			return err
		}
	}
	return nil
}
