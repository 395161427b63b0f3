package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"workmanager/jobs/content"
	"workmanager/jobs/durable"
)

// A backup is one file: the database in SQLite's format, the contents of jobs that
// are files beside it (see backupfiles.go), and one line with its description and
// the SHA-256 of everything before that sum. So a file that was cut, extended or
// changed anywhere is detected. Without such contents it is what every release
// makes and restores.

const (
	backupMark = "workmanager backup 1 "
	// backupLine bounds the line.
	backupLine = 4096
)

// BackupInfo describes a backup.
type BackupInfo struct {
	Node    string    `json:"node"`
	MadeAt  time.Time `json:"made_at"`
	Schema  int       `json:"schema"`
	Jobs    int64     `json:"jobs"`
	Open    int64     `json:"open"`
	Results int64     `json:"results"`
	Bytes   int64     `json:"bytes"` // of the database and the contents
	SHA256  string    `json:"-"`

	// Contents are those that are files: inputs and outputs over 4 KiB.
	Contents     int64 `json:"contents,omitempty"`
	ContentBytes int64 `json:"content_bytes,omitempty"`
	Lacking      int64 `json:"-"` // that jobs need, and the backup has not
}

// Backup writes a copy of the database in dir to out, which must not exist, with
// the contents of its jobs, and returns its description. The node may run and
// write meanwhile: the copy is the database at the moment at which it began. Until
// the database is copied the WAL cannot shrink. Purged jobs that are not in the
// database any more are not in the copy either; what is purged meanwhile leaves the
// disk when Backup returns. Memory is bounded by SQLite's cache.
//
// On the node's own disk, Backup fails rather than take the space that the node needs.
// If this disk has lost contents, the backup is made without them and the error is
// an *Incomplete.
func Backup(ctx context.Context, dir, out string, now time.Time) (BackupInfo, error) {
	d, err := describeDataDir(ctx, dir)
	if err != nil {
		return BackupInfo{}, err
	}
	if _, err := os.Lstat(out); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = errors.New("it is there already, and a backup is never written over")
		}
		return BackupInfo{}, fmt.Errorf("back up to %s: %w", out, err)
	}
	out, err = filepath.Abs(out)
	if err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	checkRoom := headroomCheck(dir, filepath.Dir(out))
	if err := checkRoom(d.backupBytes); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	part, err := os.CreateTemp(filepath.Dir(out), filepath.Base(out)+".part-*") // 0600
	if err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	defer func() {
		_ = part.Close()           // closed before, but for an error
		_ = os.Remove(part.Name()) // renamed before, but for an error
	}()
	info := BackupInfo{MadeAt: now.UTC().Truncate(time.Second)}
	files, err := copyDatabase(ctx, dir, part.Name())
	if err != nil {
		return BackupInfo{}, err
	}
	defer files.remove()
	if err := info.read(ctx, part.Name(), "quick_check"); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: the copy is not sound: %w", err)
	}
	to := &sealed{file: part, hash: sha256.New(), buf: make([]byte, copyBuffer), checkRoom: checkRoom}
	if to.size, err = io.Copy(to.hash, contextReader{ctx, part}); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: read the copy: %w", err)
	}
	lacks, err := info.addContents(ctx, to, files)
	if err != nil {
		return BackupInfo{}, err
	}
	info.Bytes = to.size
	if _, err := part.Write(info.seal(to.hash)); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	if err := errors.Join(part.Sync(), part.Close()); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	if err := os.Rename(part.Name(), out); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	if err := durable.TrySyncDir(filepath.Dir(out)); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	if len(lacks) > 0 {
		return info, &Incomplete{lacks}
	}
	return info, nil
}

// copyDatabase copies the database in dir, and returns links to the contents that the
// copy names.
func copyDatabase(ctx context.Context, dir, to string) (*links, error) {
	s, err := openSnapshot(ctx, filepath.Join(dir, fileName), to)
	if err != nil {
		return nil, err
	}
	defer s.close()
	files, err := linkContents(ctx, s, dir)
	if err != nil {
		return nil, err
	}
	if err := s.copy(ctx); err != nil {
		files.remove()
		return nil, err
	}
	return files, nil
}

// read reads the description of a copy that has no writer, after SQLite's check of it.
func (b *BackupInfo) read(ctx context.Context, path, check string) error {
	db, err := openStill(path)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(1)
	ask := func(query string, to any) {
		if err == nil {
			if err = db.QueryRowContext(ctx, query).Scan(to); err != nil {
				err = fmt.Errorf("%s: %w", query, err)
			}
		}
	}
	var said string
	ask("PRAGMA "+check+"(1)", &said)
	if err == nil && said != "ok" {
		err = fmt.Errorf("%s: %s", check, said)
	}
	ask("PRAGMA user_version", &b.Schema)
	ask("SELECT v FROM meta WHERE k = 'node'", &b.Node)
	ask("SELECT count(*) FROM jobs", &b.Jobs)
	ask("SELECT coalesce(sum(open), 0) FROM counts", &b.Open)
	ask("SELECT coalesce(sum(completed), 0) FROM counts", &b.Results)
	var contents, open, completed int64
	ask("SELECT count(*) FROM sqlite_schema WHERE name = 'names'", &contents)
	if contents > 0 { // else it is of an earlier release, which had no jobs of kinds
		ask(fmt.Sprintf("SELECT count(DISTINCT sum) FROM names WHERE size > %d", content.SmallBytes), &contents)
		ask("SELECT coalesce(sum(open), 0) FROM kinds", &open)
		ask("SELECT coalesce(sum(completed), 0) FROM kinds", &completed)
	}
	b.Open, b.Results, b.Lacking = b.Open+open, b.Results+completed, contents-b.Contents
	return err
}

// seal returns the last line; h has hashed everything before it.
func (b *BackupInfo) seal(h hash.Hash) []byte {
	text, err := json.Marshal(b)
	if err != nil {
		panic("store: what is in a backup cannot be encoded: " + err.Error())
	}
	line := append([]byte("\n"+backupMark), text...)
	h.Write(line)
	b.SHA256 = hex.EncodeToString(h.Sum(nil))
	return append(line, " "+b.SHA256+"\n"...)
}

var backupTail = regexp.MustCompile(`\n` + backupMark + `(\{[^\n]*\}) ([0-9a-f]{64})\n$`)

// openBackup reads the last line of a backup.
func openBackup(file string) (f *os.File, info BackupInfo, line []byte, err error) {
	bad := func(why string) (*os.File, BackupInfo, []byte, error) {
		if f != nil {
			_ = f.Close() // it was only read
		}
		return nil, BackupInfo{}, nil, fmt.Errorf("%s is no whole backup: %s", file, why)
	}
	if f, err = os.Open(file); err != nil {
		return nil, BackupInfo{}, nil, fmt.Errorf("open the backup: %w", err)
	}
	fi, err := f.Stat()
	if err != nil || !fi.Mode().IsRegular() {
		return bad("it is no file")
	}
	tail := make([]byte, min(backupLine, fi.Size()))
	if _, err := f.ReadAt(tail, fi.Size()-int64(len(tail))); err != nil {
		return bad(err.Error())
	}
	m := backupTail.FindSubmatchIndex(tail)
	if m == nil {
		return bad("its last line, which says what is in it, is missing: it was cut, or is something else")
	}
	d := json.NewDecoder(bytes.NewReader(tail[m[2]:m[3]]))
	if err := d.Decode(&info); err != nil {
		return bad("its last line cannot be read")
	}
	info.SHA256 = string(tail[m[4]:m[5]])
	line = tail[m[0]:m[3]]
	if info.Contents < 0 || info.Contents > fi.Size() || info.ContentBytes < 0 || info.databaseBytes() < 0 {
		return bad("its last line has sizes that cannot be")
	}
	if want := info.Bytes + int64(len(line)) + int64(len(" \n")+len(info.SHA256)); fi.Size() != want {
		return bad(fmt.Sprintf("it has %d bytes, and says it has %d", fi.Size(), want))
	}
	return f, info, line, nil
}

// contextReader reads until its context is done.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
