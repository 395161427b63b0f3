package backup

import (
	"bytes"
	"context"
	"crypto/sha512"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/content"
	"workmanager/jobs/store/internal/datadir"
	"workmanager/jobs/store/internal/sqlrows"
)

// In a backup, the blob files (inputs and outputs) follow the database in ascending order of hash,
// each after a header with SHA-512 and size. Missing and damaged blobs are left out, and count as lost
// after a restore. The SQL table "names" lists the references from jobs to blobs. Blobs up to content.SmallBytes
// are inside the database. The type links holds hard links that keep the files from vanishing during the backup.

const blobHeaderBytes = len(jobs.Value{}) + 8

// IncompleteError reports that a backup was written without the blobs that the disk has lost.
type IncompleteError struct {
	Lost []LostBlob
}

// LostBlob is a blob that a job references and a backup lacks.
type LostBlob struct {
	Job    jobs.ID
	Role   string // input, output or file
	Reason string
}

func (e *IncompleteError) Error() string {
	var b strings.Builder
	b.WriteString("the backup was written, but this disk has lost some files:")
	for _, l := range e.Lost {
		fmt.Fprintf(&b, "\nthe %s of job %s %s", l.Role, l.Job, l.Reason)
	}
	return b.String()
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
func appendBlobs(ctx context.Context, b *Info, to *hashingWriter, l *links) ([]LostBlob, error) {
	if b.Lacking == 0 { // no blob is written yet, so Lacking is the total
		return nil, nil
	}
	db, err := openImmutable(to.file.Name())
	if err != nil {
		return nil, fmt.Errorf("back up: %w", err)
	}
	defer db.Close()
	var lost []LostBlob
	err = sqlrows.Each(ctx, db.QueryContext, "SELECT DISTINCT sum, size FROM names WHERE size > ? ORDER BY sum", func(r sqlrows.Scanner) error {
		var sum []byte
		var c jobs.Content
		if err := r.Scan(&sum, &c.Size); err != nil {
			return err
		}
		c.Sum = jobs.Value(sum)
		why, err := to.appendBlob(ctx, c, l)
		if err != nil {
			return withoutPath(err)
		}
		if why != "" {
			of, err := lostBlobs(ctx, db, c.Sum, why)
			lost = append(lost, of...)
			return err
		}
		b.Contents++
		b.ContentBytes += c.Size
		b.Lacking--
		return nil
	}, content.SmallBytes)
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
	why = "is missing"
	for _, name := range []string{link, file} { // a damaged file may have been replaced
		in, err := os.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		why = "is damaged"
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
	if _, err := s.Write(binary.BigEndian.AppendUint64(c.Sum[:len(c.Sum):len(c.Sum)], uint64(c.Size))); err != nil {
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

// roleOutput is the value of names.role for an output.
const roleOutput = 1

const lostBlobsSQL = `
SELECT j.id, CASE WHEN a.role = ?1 THEN 'output' WHEN t.input = a.sum THEN 'input' ELSE 'file' END
FROM names AS a JOIN jobs AS j ON j.n = a.n JOIN tasks AS t ON t.n = a.n WHERE a.sum = ?2`

func lostBlobs(ctx context.Context, db *sql.DB, sum jobs.Value, why string) ([]LostBlob, error) {
	return sqlrows.Collect(ctx, db.QueryContext, lostBlobsSQL, func(r sqlrows.Scanner) (LostBlob, error) {
		var id []byte
		l := LostBlob{Reason: why}
		err := r.Scan(&id, &l.Role)
		copy(l.Job[:], id)
		return l, err
	}, roleOutput, sum[:])
}

// openImmutable opens a database that has no writer. The file may be a whole backup: SQLite
// ignores the bytes beyond the size in its header.
func openImmutable(file string) (*sql.DB, error) {
	return sql.Open("sqlite", "file:"+(&url.URL{Path: file}).EscapedPath()+"?mode=ro&immutable=1&_pragma=cache_size(-8192)")
}

func databaseBytes(b *Info) int64 {
	return b.Bytes - b.ContentBytes - b.Contents*int64(blobHeaderBytes)
}

// A blobSink consumes a blob and returns the hash, and must be safe for concurrent use.
type blobSink func(ctx context.Context, r io.Reader, size int64) (jobs.Value, error)

// hashOnly is the blobSink of Check.
func hashOnly(_ context.Context, r io.Reader, _ int64) (jobs.Value, error) {
	h := sha512.New()
	_, err := io.Copy(h, r)
	return jobs.Value(h.Sum(nil)), err
}

const (
	// sinkConcurrency is the number of blobs stored concurrently, since each waits for an fsync.
	sinkConcurrency = 16
	// maxBufferedBlob is the largest blob buffered for a concurrent write. Larger blobs are streamed.
	maxBufferedBlob = 1 << 20
)

// unpackBlobs passes each blob of a backup to sink and verifies the hash.
func unpackBlobs(ctx context.Context, b *Info, r io.Reader, sink blobSink) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	slots := make(chan struct{}, sinkConcurrency)
	var pending sync.WaitGroup
	defer func() {
		if pending.Wait(); ctx.Err() != nil {
			err = context.Cause(ctx) // the first error
		}
		fail(nil)
	}()
	var head [blobHeaderBytes]byte
	for i := range b.Contents {
		if ctx.Err() != nil {
			return nil // the deferred function sets the error
		}
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return fmt.Errorf("read an input or output: %w", err)
		}
		sum, size := jobs.Value(head[:]), int64(binary.BigEndian.Uint64(head[len(jobs.Value{}):]))
		if size <= content.SmallBytes || size > b.ContentBytes {
			return fmt.Errorf("%w: blob %d has an invalid size", errDamagedBackup, i+1)
		}
		consume := func(r io.Reader) error {
			got, err := sink(ctx, r, size)
			if err == nil && got != sum {
				err = fmt.Errorf("%w: blob %d does not match its SHA-512", errDamagedBackup, i+1)
			}
			return err
		}
		if size > maxBufferedBlob {
			if err := consume(io.LimitReader(r, size)); err != nil {
				return err
			}
			continue
		}
		buf := make([]byte, size)
		if _, err := io.ReadFull(r, buf); err != nil {
			return fmt.Errorf("read an input or output: %w", err)
		}
		slots <- struct{}{}
		pending.Go(func() {
			if err := consume(bytes.NewReader(buf)); err != nil {
				fail(err)
			}
			<-slots
		})
	}
	return nil
}

var errDamagedBackup = errors.New("the backup is damaged")

// dirSink returns the blobSink of Restore. Each blob is synced before the rename into dir.
func dirSink(dir string) (blobSink, error) {
	named := func(jobs.Value) (bool, error) { return true, nil }
	files, err := content.Open(filepath.Join(dir, datadir.Blobs), content.Options{Named: named, MaxBytes: math.MaxInt64})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, r io.Reader, size int64) (jobs.Value, error) {
		held, err := files.Receive(ctx, r, size)
		if err != nil {
			return jobs.Value{}, err
		}
		held.Named()
		held.Release()
		return held.Sum, nil
	}, nil
}
