package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"workmanager/jobs"
	"workmanager/jobs/content"
	"workmanager/jobs/store/internal/sqlrows"
)

// A node unlinks the file of a content as soon as no job names it. A backup that runs
// meanwhile has links of its own to the files that its snapshot names, in a folder beside
// them. It is locked while the backup runs. One that was killed leaves its folder to the
// next backup, and to the next start of the node.

const (
	linksName = "backup-"
	// maxLooks bounds how often a backup looks for a moment whose files are all there.
	maxLooks = 1000

	// fileNamesSQL lists the contents that are files, each with a job that names it.
	fileNamesSQL = `SELECT sum, min(n) FROM src.names WHERE size > ? GROUP BY sum`
	// newFilesSQL lists those that jobs got lately: they are the first to go.
	newFilesSQL = `
SELECT CASE WHEN t.input_size > ?2 THEN t.input END, CASE WHEN t.output_size > ?2 THEN t.output END, t.files
FROM src.jobs AS j JOIN src.tasks AS t ON t.n = j.n WHERE j.lseq > ?1`
)

// links are the files of the contents that a snapshot names.
type links struct {
	contents string // the node's folder
	folder   string // with the links; "" if the node has no folder
	lock     *os.File
}

// linkContents moves the snapshot to a moment whose contents are all linked, but for those
// that this disk has lost.
func linkContents(ctx context.Context, s *snapshot, dir string) (*links, error) {
	l := &links{contents: filepath.Join(dir, contentDir)}
	if err := s.renew(ctx); err != nil {
		return nil, err
	}
	if has, err := s.int(ctx, "SELECT count(*) FROM src.sqlite_schema WHERE name = 'names'"); err != nil || has == 0 {
		return l, err // a node of an earlier release has no contents
	}
	clearLinks(dir, slog.New(slog.DiscardHandler)) // the node's next start will say what cannot be deleted
	if err := l.make(); err != nil {
		return nil, err
	}
	if err := l.take(ctx, s); err != nil {
		l.remove()
		return nil, err
	}
	return l, nil
}

func (l *links) make() error {
	folder, err := os.MkdirTemp(l.contents, linksName+"*")
	if errors.Is(err, fs.ErrNotExist) {
		return nil // all contents are lost
	}
	if err != nil {
		return fmt.Errorf("back up: %w", err)
	}
	l.folder = folder
	if l.lock, err = lockDir(folder, nil); err != nil {
		l.remove()
		return fmt.Errorf("back up: %w", err)
	}
	// A node whose user is not that of the backup must be able to delete it.
	if fi, err := os.Stat(l.contents); err == nil && os.Getuid() == 0 {
		if as, ok := fi.Sys().(*syscall.Stat_t); ok {
			_ = errors.Join(l.lock.Chown(int(as.Uid), int(as.Gid)), os.Chown(folder, int(as.Uid), int(as.Gid))) // root may, but on odd file systems
		}
	}
	return nil
}

// take links the contents. The file of a content is there as long as a job names it. So
// one that is missing while the same job names it, before and after the look, is lost;
// any other has gone since the snapshot, which is then too old.
func (l *links) take(ctx context.Context, s *snapshot) error {
	missing, head := map[jobs.Value]int64{}, int64(0)
	for look := range maxLooks {
		if err := s.renew(ctx); err != nil {
			return err
		}
		if look > 0 {
			err := sqlrows.Each(ctx, s.conn.QueryContext, newFilesSQL, func(r sqlrows.Scanner) error {
				var input, output, files []byte
				if err := r.Scan(&input, &output, &files); err != nil {
					return fmt.Errorf("back up: %w", err)
				}
				for sum := range slices.Chunk(slices.Concat(input, output, files), sumBytes) {
					if _, err := l.add(jobs.Value(sum)); err != nil {
						return err
					}
				}
				return nil
			}, head, content.SmallBytes)
			if err != nil {
				return err
			}
		}
		var err error
		if head, err = s.int(ctx, "SELECT coalesce(max(lseq), 0) FROM src.jobs"); err != nil {
			return err
		}
		before, old := missing, false
		missing = map[jobs.Value]int64{}
		err = sqlrows.Each(ctx, s.conn.QueryContext, fileNamesSQL, func(r sqlrows.Scanner) error {
			var sum []byte
			var n int64
			if err := r.Scan(&sum, &n); err != nil {
				return fmt.Errorf("back up: %w", err)
			}
			there, err := l.add(jobs.Value(sum))
			if err == nil && !there {
				missing[jobs.Value(sum)] = n
				was, known := before[jobs.Value(sum)]
				old = old || !known || was != n
			}
			return err
		}, content.SmallBytes)
		if err != nil || !old {
			return err
		}
	}
	return errors.New("back up: inputs and outputs of jobs come and go faster than they can be linked: try again when the node has less to do")
}

// add links a content. It returns false if there is no such file.
func (l *links) add(sum jobs.Value) (bool, error) {
	if l.folder == "" {
		return false, nil
	}
	from, to := l.paths(sum)
	err := os.Link(from, to)
	switch {
	case err == nil || errors.Is(err, fs.ErrExist):
		return true, nil
	case !errors.Is(err, fs.ErrNotExist):
		return copyFile(from, to) // such as a file system without links
	}
	if _, err := os.Stat(l.folder); err != nil {
		return false, fmt.Errorf("back up: the folder of its links was deleted meanwhile: try again: %w", err)
	}
	return false, nil
}

// paths returns where the content is, and where its link. See package content.
func (l *links) paths(sum jobs.Value) (file, link string) {
	name := sum.String()
	return filepath.Join(l.contents, name[:2], name), filepath.Join(l.folder, name)
}

// copyFile copies a file as far as it can be read: the rest is damaged, as its hash will
// tell. It returns false if there is none.
func copyFile(from, to string) (bool, error) {
	in, err := os.Open(from)
	if err != nil {
		return false, nil // or it cannot be read, which is the same to a backup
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
		return false, fmt.Errorf("back up: copy a content beside it: %w", unnamed(err))
	}
	return true, nil
}

const copyBuffer = 256 << 10

// copyBytes copies until in ends or cannot be read. The error is that of a write.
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

// unnamed returns err without the names of files: those of contents are values of jobs.
func unnamed(err error) error {
	if e, ok := errors.AsType[syscall.Errno](err); ok {
		return e
	}
	return err
}

// remove deletes the links.
func (l *links) remove() {
	if l.folder != "" {
		_ = os.RemoveAll(l.folder) // what stays is left to clearLinks
	}
	if l.lock != nil {
		_ = l.lock.Close() // it was only a lock
	}
}

// clearLinks deletes the links of backups that were killed.
func clearLinks(dir string, log *slog.Logger) {
	entries, _ := os.ReadDir(filepath.Join(dir, contentDir)) // without it there are none
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), linksName) {
			continue
		}
		folder := filepath.Join(dir, contentDir, e.Name())
		lock, err := lockDir(folder, nil)
		if errors.Is(err, ErrInUse) {
			continue
		}
		if err == nil {
			err = os.RemoveAll(folder)
			_ = lock.Close() // it was only a lock
		}
		if err != nil {
			log.Warn("links of an interrupted backup stay, and inputs and outputs with them", "folder", folder, "err", err)
		}
	}
}
