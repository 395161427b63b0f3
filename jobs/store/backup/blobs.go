package backup

import (
	"context"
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
	"workmanager/jobs/content"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/sqlrows"
)

// In a backup, the blob files (inputs and outputs) follow the database in ascending order of hash,
// each after a header with SHA-512 and size. Missing and damaged blobs are left out, and count as lost
// after a restore. The SQL table "names" lists the references from jobs to blobs. Blobs up to content.SmallBytes
// are inside the database. The type links holds hard links that keep the files from vanishing during the backup.

const blobHeaderBytes = len(jobs.Value{}) + 8

// blobFilesInOrderSQL lists the blobs that follow the database in a complete backup.
const blobFilesInOrderSQL = `SELECT DISTINCT sum, size FROM names WHERE size > ? ORDER BY sum`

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
	}, content.SmallBytes)
}

func blobHeader(c jobs.Content) []byte {
	return binary.BigEndian.AppendUint64(c.Sum[:], uint64(c.Size))
}

// hashingWriter writes a backup file and hashes the bytes written.
type hashingWriter struct {
	file *os.File
	hash hash.Hash
	size int64
	buf  []byte

	checkRoom func(n int64) error // fails if the disk cannot spare n more bytes
}

func (s *hashingWriter) Write(p []byte) (int, error) {
	s.hash.Write(p)
	n, err := s.file.Write(p)
	s.size += int64(n)
	return n, err
}

// appendBlobs appends the blobs that the copied database references, and updates b's counts.
func appendBlobs(ctx context.Context, b *Info, db *sql.DB, to *hashingWriter, l *links) ([]LostBlob, error) {
	if b.Lacking == 0 { // no blob is written yet, so Lacking is the total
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
	if err := s.checkRoom(c.Size); err != nil { // the node keeps writing
		return "", err
	}
	file, link := l.paths(c.Sum)
	why = store.ReasonMissing
	for _, name := range []string{link, file} { // a damaged file may have been replaced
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

// appendFile appends a blob from in, and undoes the write if the hash or size is wrong.
func (s *hashingWriter) appendFile(ctx context.Context, c jobs.Content, in io.Reader) (intact bool, err error) {
	before, err := s.hash.(hash.Cloner).Clone()
	if err != nil {
		return false, err
	}
	at, sum := s.size, sha512.New()
	if _, err := s.Write(blobHeader(c)); err != nil {
		return false, err
	}
	n, err := copyBytes(io.MultiWriter(s, sum), io.LimitReader(contextReader{ctx, in}, c.Size), s.buf)
	if err = errors.Join(err, ctx.Err()); err != nil {
		return false, err
	}
	if n == c.Size && jobs.Value(sum.Sum(nil)) == c.Sum {
		return true, nil
	}
	s.hash, s.size = before, at
	if _, err := s.file.Seek(at, io.SeekStart); err != nil {
		return false, err
	}
	return false, s.file.Truncate(at)
}

// openImmutable opens a database that has no writer. The file may be a whole backup: SQLite
// ignores the bytes beyond the size in its header.
func openImmutable(file string) (*sql.DB, error) {
	return sql.Open("sqlite", "file:"+(&url.URL{Path: file}).EscapedPath()+"?mode=ro&immutable=1&_pragma=cache_size(-8192)")
}

func databaseBytes(b *Info) int64 {
	return b.Bytes - b.ContentBytes - b.Contents*int64(blobHeaderBytes)
}
