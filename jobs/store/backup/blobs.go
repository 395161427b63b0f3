package backup

import (
	"context"
	"crypto/sha256"
	"crypto/sha512"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"net/url"
	"os"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/sqlrows"
)

// In a backup, the blob files follow the database in ascending order of hash, each after a header with SHA-512 and
// size. Missing and damaged blobs are left out, and count as lost after a restore. The SQL table "names" lists the
// references from jobs to blobs. Small blobs and some medium ones are inside the database. Hard links keep the files
// from vanishing during the backup; see links.go.

const blobHeaderBytes = len(jobs.Value{}) + 8

// blobFilesInOrderSQL lists the blobs that follow the database in a complete backup. DISTINCT would
// need a temporary file, for which a container may have no writable directory.
const blobFilesInOrderSQL = `SELECT sum, size FROM names WHERE ` + store.IsFileSQL + ` GROUP BY sum ORDER BY sum`

// IncompleteError reports that a backup was written without the data that the disk has lost.
type IncompleteError struct {
	Lost []LostBlob
}

// LostBlob is a blob, or another part of a job, that is damaged or missing in a backup.
type LostBlob = store.Loss

func (e *IncompleteError) Error() string {
	return "the backup was written, but this disk has lost some files:" + listLosses(e.Lost)
}

// listLosses returns a line for each loss, each after a newline.
func listLosses(lost []LostBlob) string {
	var b strings.Builder
	for _, l := range lost {
		fmt.Fprintf(&b, "\n%v", l)
	}
	return b.String()
}

// eachBlobFile calls f for the blob files that db references, in the order of a backup.
func eachBlobFile(ctx context.Context, db *sql.DB, f func(jobs.Content) error) error {
	return sqlrows.Each(ctx, db.QueryContext, blobFilesInOrderSQL, func(r sqlrows.Scanner) error {
		var sum []byte
		var c jobs.Content
		if err := r.Scan(&sum, &c.Size); err != nil {
			return err
		}
		copy(c.Sum[:], sum)
		return f(c)
	}, blobstore.SmallBytes)
}

func blobHeader(c jobs.Content) []byte {
	return binary.BigEndian.AppendUint64(c.Sum[:], uint64(c.Size))
}

// hashingWriter writes a backup and hashes the bytes written.
type hashingWriter struct {
	out  io.Writer
	file *os.File // the destination file; nil for a stream, where writes cannot be undone
	hash hash.Hash
	size int64
	buf  []byte

	checkFreeSpace func(n int64) error // fails if the disk cannot spare n more bytes
}

func newHashingWriter(out io.Writer) *hashingWriter {
	return &hashingWriter{out: out, hash: sha256.New(), buf: make([]byte, copyBuffer), checkFreeSpace: func(int64) error { return nil }}
}

func (s *hashingWriter) Write(p []byte) (int, error) {
	s.hash.Write(p)
	n, err := s.out.Write(p)
	s.size += int64(n)
	return n, err
}

// appendDatabase starts the backup with the copied database.
func (s *hashingWriter) appendDatabase(ctx context.Context, part *os.File) (err error) {
	to := io.Writer(s)
	if part == s.file { // the database was copied directly into the destination file
		to = s.hash
	}
	s.size, err = io.CopyBuffer(to, contextReader{ctx, part}, s.buf)
	return err
}

// appendBlobs appends the blobs that the copied database references, and updates b's counts.
func appendBlobs(ctx context.Context, b *Info, db *sql.DB, to *hashingWriter, l *links) ([]LostBlob, error) {
	// No blob has been written yet, so b.Lacking is the number of blob files that the database references.
	if b.Lacking == 0 {
		return nil, nil
	}
	var lost []LostBlob
	err := eachBlobFile(ctx, db, func(c jobs.Content) error {
		why, err := to.appendBlob(ctx, c, l)
		if err != nil {
			return withoutPath(err)
		}
		if why != "" {
			of, err := store.BlobLosses(ctx, db, c.Sum, why)
			lost = append(lost, of...)
			return err
		}
		b.Contents++
		b.ContentBytes += c.Size
		b.Lacking--
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("back up an input or output: %w", err)
	}
	return lost, nil
}

// appendBlob appends a blob, or returns why the blob is lost.
func (s *hashingWriter) appendBlob(ctx context.Context, c jobs.Content, l *links) (why string, err error) {
	if err := s.checkFreeSpace(c.Size); err != nil { // checked for each blob, since the running node uses up space too
		return "", err
	}
	file, link := l.paths(c.Sum)
	why = store.ReasonMissing
	// If the linked file is damaged, try the node's own path too: the node may have replaced the file with a good
	// copy.
	for _, name := range []string{link, file} {
		in, err := os.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		why = store.ReasonDamaged
		if err != nil {
			continue
		}
		intact, err := s.appendFile(ctx, c, in)
		_ = in.Close() // read-only
		if err != nil || intact {
			return "", err
		}
	}
	return why, nil
}

// appendFile appends a blob from in, unless the hash or size is wrong.
func (s *hashingWriter) appendFile(ctx context.Context, c jobs.Content, in io.ReaderAt) (intact bool, err error) {
	if s.file == nil {
		if intact, err := s.copyBlob(ctx, io.Discard, c, in); !intact {
			return false, err
		}
	}
	before, err := s.hash.(hash.Cloner).Clone()
	if err != nil {
		return false, err
	}
	at := s.size
	if _, err := s.Write(blobHeader(c)); err != nil {
		return false, err
	}
	if intact, err := s.copyBlob(ctx, s, c, in); intact || err != nil {
		return intact, err
	}
	if s.file == nil {
		return false, errors.New("its file changed between two reads; check the disk")
	}
	s.hash, s.size = before, at
	if _, err := s.file.Seek(at, io.SeekStart); err != nil {
		return false, err
	}
	return false, s.file.Truncate(at)
}

// copyBlob copies a blob from in, and reports whether the hash and size are right.
func (s *hashingWriter) copyBlob(ctx context.Context, to io.Writer, c jobs.Content, in io.ReaderAt) (intact bool, err error) {
	sum := sha512.New()
	n, err := copyBytes(io.MultiWriter(to, sum), contextReader{ctx, io.NewSectionReader(in, 0, c.Size)}, s.buf)
	if err = errors.Join(err, ctx.Err()); err != nil {
		return false, err
	}
	return n == c.Size && jobs.Value(sum.Sum(nil)) == c.Sum, nil
}

// openImmutable opens a database that has no writer. The file may be a whole backup: SQLite
// ignores the bytes beyond the size in its header.
func openImmutable(file string) (*sql.DB, error) {
	return sql.Open("sqlite", "file:"+(&url.URL{Path: file}).EscapedPath()+"?mode=ro&immutable=1&_pragma=cache_size(-8192)")
}

func databaseBytes(b *Info) int64 {
	return b.Bytes - b.ContentBytes - b.Contents*int64(blobHeaderBytes)
}
