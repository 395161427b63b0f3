package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/store/internal/datadir"
	"workmanager/jobs/store/internal/sqlrows"
)

// A node deletes a blob file (a job's input or output) when the last reference in the SQL table "names" is gone. So a
// backup hard-links the files of a database snapshot (a read transaction) into a directory, locked while the backup
// runs. If the backup is killed, the next backup or the next start of the node deletes the directory. In the SQL, sum
// is a blob's hash, n a job, and lseq a job's position in commit order.

const (
	// maxSnapshots bounds the attempts to get a snapshot whose blob files all exist.
	maxSnapshots = 1000

	// blobFilesSQL lists the blob files, each with a referencing job. See store.IsFileSQL.
	blobFilesSQL = `SELECT sum, min(n) FROM src.names WHERE size > ? AND sum NOT IN (SELECT sum FROM src.contents) GROUP BY sum`
	// newFilesSQL lists the blobs of recently changed jobs, which tend to be deleted soonest.
	newFilesSQL = `
SELECT CASE WHEN t.input_size > ?2 THEN t.input END, CASE WHEN t.output_size > ?2 THEN t.output END, t.files
FROM src.jobs AS j JOIN src.tasks AS t ON t.n = j.n WHERE j.lseq > ?1`
)

// links holds hard links to the blob files of a snapshot.
type links struct {
	blobDir string  // the node's blob directory
	dir     tempDir // the directory of the links; zero if blobDir does not exist
}

// linkBlobs hard-links the blob files that the snapshot s references. It takes new snapshots until every referenced
// file is either linked or known to be lost.
func linkBlobs(ctx context.Context, s *snapshot, dir string) (*links, error) {
	l := &links{blobDir: filepath.Join(dir, datadir.Blobs)}
	if err := s.renew(ctx); err != nil {
		return nil, err
	}
	if has, err := s.queryInt(ctx, "SELECT count(*) FROM src.sqlite_schema WHERE name = 'names'"); err != nil || has == 0 {
		return l, err // earlier schemas have no blobs
	}

	var err error
	l.dir, err = newTempDir(l.blobDir, datadir.LinksPrefix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // without the directory, all blobs are lost
		return nil, fmt.Errorf("back up: cannot link the inputs and outputs, which needs write access to the data directory: %w", err)
	}

	if err := l.linkAll(ctx, s); err != nil {
		l.dir.remove()
		return nil, err
	}

	return l, nil
}

// linkAll links the blob files of the snapshot. The node never deletes a referenced file. So if a file is missing in
// two successive snapshots, and the same job references it in both, the file is lost. Any other missing file may have
// been deleted after the snapshot was taken, so linkAll takes a new snapshot and tries again.
func (l *links) linkAll(ctx context.Context, s *snapshot) error {
	missing, head := map[jobs.Value]int64{}, int64(0)
	for round := range maxSnapshots {
		if err := s.renew(ctx); err != nil {
			return err
		}

		if round > 0 {
			err := sqlrows.Each(ctx, s.conn.QueryContext, newFilesSQL, func(r sqlrows.Scanner) error {
				var input, output, files []byte
				if err := r.Scan(&input, &output, &files); err != nil {
					return fmt.Errorf("back up: %w", err)
				}
				for sum := range slices.Chunk(slices.Concat(input, output, files), len(jobs.Value{})) {
					if _, err := l.add(jobs.Value(sum)); err != nil {
						return err
					}
				}
				return nil
			}, head, blobstore.SmallBytes)
			if err != nil {
				return err
			}
		}

		var err error
		if head, err = s.queryInt(ctx, "SELECT coalesce(max(lseq), 0) FROM src.jobs"); err != nil {
			return err
		}

		before, isStale := missing, false
		missing = map[jobs.Value]int64{}
		err = sqlrows.Each(ctx, s.conn.QueryContext, blobFilesSQL, func(r sqlrows.Scanner) error {
			var sum []byte
			var n int64
			if err := r.Scan(&sum, &n); err != nil {
				return fmt.Errorf("back up: %w", err)
			}

			exists, err := l.add(jobs.Value(sum))
			if err == nil && !exists {
				missing[jobs.Value(sum)] = n
				was, known := before[jobs.Value(sum)]
				isStale = isStale || !known || was != n
			}
			return err
		}, blobstore.SmallBytes)
		if err != nil || !isStale {
			return err
		}
	}

	return errors.New("back up: inputs and outputs are deleted faster than they can be linked; try again when the node is less busy")
}

// add links a blob, and returns false if the file does not exist.
func (l *links) add(sum jobs.Value) (bool, error) {
	if l.dir.path == "" {
		return false, nil
	}
	from, to := l.paths(sum)
	err := os.Link(from, to)
	switch {
	case err == nil || errors.Is(err, fs.ErrExist):
		return true, nil
	case !errors.Is(err, fs.ErrNotExist):
		return copyFile(from, to) // for example, a file system without hard links
	}
	if _, err := os.Stat(l.dir.path); err != nil {
		return false, fmt.Errorf("back up: the temporary link directory was deleted; try again: %w", err)
	}
	return false, nil
}

// paths returns the paths of a blob file and of its link. See package blobstore.
func (l *links) paths(sum jobs.Value) (file, link string) {
	name := sum.String()
	return filepath.Join(l.blobDir, name[:2], name), filepath.Join(l.dir.path, name)
}

// copyFile copies the readable part of a file; the hash check later detects a partial copy. The result
// is false if the file cannot be opened.
func copyFile(from, to string) (bool, error) {
	in, err := os.Open(from)
	if err != nil {
		return false, nil // an unreadable file counts as missing
	}
	defer in.Close()

	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return true, nil
	}
	if err == nil {
		_, err = copyBytes(out, in, make([]byte, copyBuffer))
		err = errors.Join(err, out.Close())
	}
	if err != nil {
		return false, fmt.Errorf("back up: copy a blob: %w", withoutPath(err))
	}

	return true, nil
}

const copyBuffer = 256 << 10

// copyBytes copies until EOF or a read error, and returns only write errors.
func copyBytes(out io.Writer, in io.Reader, buf []byte) (n int64, err error) {
	for {
		m, rerr := in.Read(buf)
		if _, err := out.Write(buf[:m]); err != nil {
			return n, err
		}
		if n += int64(m); rerr != nil {
			return n, nil
		}
	}
}

// withoutPath strips file names from err: a blob's name is the hash of private job data.
func withoutPath(err error) error {
	if e, ok := errors.AsType[syscall.Errno](err); ok {
		return e
	}
	return err
}
