package store

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/content"
)

// contentDir is the folder of the contents that are too large for the database.
const contentDir = "content"

// role is what a content is to a job that names it.
type role int

const (
	asInput  role = iota // or a file that comes along
	asOutput             // of a completed job
	asSpare              // input or file of a failed one, in case it is tried again
)

// Upload is a content that is on the disk, or small enough to go into the database with
// the row that names it. See jobs.Upload.
type Upload struct{ held *content.Held }

// Content returns what was received.
func (u *Upload) Content() jobs.Content { return jobs.Content{Sum: u.held.Sum, Size: u.held.Size} }

// Release ends the upload: it is deleted, unless a job names it.
func (u *Upload) Release() { u.held.Release() }

// Upload receives a content of at most max bytes. The caller must release it.
func (s *Store) Upload(ctx context.Context, r io.Reader, max int64) (*Upload, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	if full := s.disk.usage().Full; full != nil {
		return nil, full
	}
	h, err := s.files.Receive(ctx, r, max)
	if err != nil {
		return nil, err
	}
	if len(s.parked.lacking(h.Sum)) > 0 {
		if err := s.write(ctx, 1, func(w *writer) error { return w.arrived(h) }); err != nil {
			h.Release()
			return nil, err
		}
	}
	return &Upload{h}, nil
}

// AdoptFile is Upload for a file that may be taken as it is.
func (s *Store) AdoptFile(ctx context.Context, name string, max int64) (*Upload, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	if full := s.disk.usage().Full; full != nil {
		return nil, full
	}
	h, err := s.files.Adopt(ctx, name, max)
	if err != nil {
		return nil, err
	}
	return &Upload{h}, nil
}

const (
	nameSQL     = `INSERT INTO names (sum, owner, n, role, size) VALUES (?, ?, ?, ?, ?) ON CONFLICT DO NOTHING`
	unnameSQL   = `DELETE FROM names WHERE sum = ? AND owner = ? AND n = ? AND role = ? RETURNING size`
	renameSQL   = `UPDATE names SET role = ?5 WHERE sum = ?1 AND owner = ?2 AND n = ?3 AND role = ?4`
	namedSQL    = `SELECT 1 FROM names WHERE sum = ? LIMIT 1`
	ownsSQL     = `SELECT size FROM names WHERE sum = ? AND owner = ? LIMIT 1`
	namesSQL    = `SELECT 1 FROM names WHERE sum = ? AND owner = ? AND n = ? AND role = ?`
	smallSQL    = `SELECT bytes FROM contents WHERE sum = ?`
	useSQL      = `SELECT owner, sum(size) FROM (SELECT owner, max(size) AS size FROM names GROUP BY sum, owner) GROUP BY owner`
	allNamesSQL = `SELECT DISTINCT sum FROM names WHERE size > ?`
)

// name records that a job needs a content, which is kept from now on.
func (w *writer) name(n int64, as role, owner string, u jobs.Upload) error {
	if u == nil || u.Content().Size == 0 {
		return nil
	}
	c := u.Content()
	if err := w.nameContent(n, as, owner, c); err != nil {
		return err
	}
	if own, ok := u.(*Upload); ok && own.held.Small != nil {
		return w.once.exec("INSERT INTO contents (sum, bytes) VALUES (?, ?) ON CONFLICT DO NOTHING", c.Sum[:], own.held.Small)
	}
	return nil
}

// nameContent is name for a content that is here.
func (w *writer) nameContent(n int64, as role, owner string, c jobs.Content) error {
	had, err := w.owns(owner, c.Sum[:])
	if err != nil {
		return err
	}
	if err := w.once.exec(nameSQL, c.Sum[:], owner, n, int(as), c.Size); err != nil {
		return err
	}
	if !had {
		w.use(owner, c, true)
	}
	return nil
}

// owns reports whether a job of the owner names a content.
func (w *writer) owns(owner string, sum []byte) (bool, error) {
	var size int64
	err := w.stmts.owns.QueryRowContext(context.Background(), sum, owner).Scan(&size)
	if err == sql.ErrNoRows {
		return false, nil
	}
	return err == nil, err
}

// use counts a content that the jobs of an owner need from now on, or no more. However many
// of them name it, it counts once.
func (w *writer) use(owner string, c jobs.Content, needed bool) {
	if needed {
		w.used[owner] += c.Size
	} else {
		w.used[owner] -= c.Size
	}
	if w.s.uploads.named(owner, c.Sum, needed) {
		w.uploadsNamed = append(w.uploadsNamed, namedUpload{ownedContent{owner, c.Sum}, needed})
	}
}

// unname records that a job needs a content no more. It is deleted if no other does: a
// small one at the end of this transaction, a file after it.
func (w *writer) unname(t *taskRow, sum []byte, as role) error {
	if sum == nil {
		return nil
	}
	var size int64
	err := w.once.scan(&size, unnameSQL, sum, t.owner, t.n, int(as))
	if err == sql.ErrNoRows {
		return nil
	}
	if err != nil {
		return err
	}
	if has, err := w.owns(t.owner, sum); err != nil || has {
		return err
	}
	w.use(t.owner, jobs.Content{Sum: jobs.Value(sum), Size: size}, false)
	w.unnamed = append(w.unnamed, jobs.Content{Sum: jobs.Value(sum), Size: size})
	return nil
}

// dropSmall deletes the contents in the database that have lost their last name in this
// transaction.
func (w *writer) dropSmall() error {
	for _, c := range w.unnamed {
		if c.Size > content.SmallBytes {
			continue
		}
		if err := w.once.exec("DELETE FROM contents WHERE sum = ?1 AND NOT EXISTS (SELECT 1 FROM names WHERE sum = ?1)", c.Sum[:]); err != nil {
			return err
		}
	}
	return nil
}

// named reports whether a job needs a content. See content.Options.
func (s *Store) named(sum jobs.Value) (bool, error) {
	if s.parked.named(sum) {
		return true, nil
	}
	var one int
	err := s.read.QueryRowContext(context.Background(), namedSQL, sum[:]).Scan(&one)
	if err == sql.ErrNoRows {
		return false, nil
	}
	return err == nil, s.readError("look for a content's name", err)
}

// contentsOf is the share of all contents that those of one client may take.
const contentsOf = jobs.CallerShare

// overContents returns why a client may not have these contents too.
func (w *writer) overContents(owner string, more ...jobs.Upload) error {
	if owner == "" {
		return nil
	}
	size := int64(0)
	for i, u := range more {
		if u == nil || u.Content().Size == 0 || slices.ContainsFunc(more[:i], func(v jobs.Upload) bool { return v != nil && v.Content() == u.Content() }) {
			continue
		}
		sum := u.Content().Sum
		had, err := w.owns(owner, sum[:])
		if err != nil {
			return err
		}
		if _, held := w.s.uploads.get(owner, sum); !had && !held {
			size += u.Content().Size
		}
	}
	if size == 0 {
		return nil
	}
	_, most, err := w.s.files.Room()
	if err != nil {
		return nil // then the disk will say so
	}
	if have := w.s.contentUse[owner] + w.used[owner] + w.s.uploads.bytes(owner); have+size > most/contentsOf {
		return jobs.Errorf(jobs.CodeLimited, "inputs, files and outputs of client %q have %d MiB, and one client may have %d MiB: fetch and erase some (DELETE /v1/jobs/ID?purge=true), or wait until they expire",
			owner, have>>20, (most/contentsOf)>>20).Retry(retryFull)
	}
	return nil
}

// commitContents makes the changes of a transaction final: files without a name are
// deleted before anybody is answered.
func (w *writer) commitContents() {
	for owner, by := range w.used {
		if w.s.contentUse[owner] += by; w.s.contentUse[owner] == 0 {
			delete(w.s.contentUse, owner)
		}
	}
	clear(w.used)
	w.endParking(true)
	for _, c := range w.erased {
		w.s.uploads.drop(c.owner, c.sum)
	}
	w.erased, w.uploadsNamed = w.erased[:0], w.uploadsNamed[:0]
	var files []jobs.Value
	for _, c := range w.unnamed {
		if c.Size > content.SmallBytes {
			files = append(files, c.Sum)
		}
	}
	w.s.files.Dropped(files...)
	w.unnamed = w.unnamed[:0]
	if f := w.s.opt.OnReady; f != nil {
		for r := range w.readyKinds {
			f(r.kind, r.owner)
		}
	}
	clear(w.readyKinds)
}

// rollbackContents forgets the changes of a transaction that was rolled back.
func (w *writer) rollbackContents() {
	w.endParking(false)
	clear(w.used)
	clear(w.readyKinds)
	for _, c := range slices.Backward(w.uploadsNamed) {
		w.s.uploads.named(c.owner, c.sum, !c.named)
	}
	w.unnamed, w.erased, w.uploadsNamed = w.unnamed[:0], w.erased[:0], w.uploadsNamed[:0]
}

// openContents opens the files, deletes those that no job names, and marks the jobs whose
// content is gone: the disk was damaged, or an old backup restored.
func (s *Store) openContents(ctx context.Context) (err error) {
	clearLinks(s.dir, s.opt.Log)
	s.files, err = content.Open(filepath.Join(s.dir, contentDir), content.Options{Named: s.named, MaxBytes: s.opt.Limits.ContentBytes, Log: s.opt.Log})
	if err != nil {
		return err
	}
	s.contentUse = map[string]int64{}
	rows, err := s.w.conn.QueryContext(ctx, useSQL)
	if err != nil {
		return fmt.Errorf("read the sizes of contents: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var owner string
		var size int64
		if err := rows.Scan(&owner, &size); err != nil {
			return fmt.Errorf("read the sizes of contents: %w", err)
		}
		s.contentUse[owner] = size
	}
	if err := rows.Err(); err != nil {
		return fmt.Errorf("read the sizes of contents: %w", err)
	}
	if _, err := s.files.Sweep(); err != nil {
		return err
	}
	return s.missContents(ctx)
}

// missContents gives up jobs whose content is not on the disk.
func (s *Store) missContents(ctx context.Context) error {
	there := map[jobs.Value]bool{}
	for sum := range s.files.All() {
		there[sum] = true
	}
	rows, err := s.w.conn.QueryContext(ctx, allNamesSQL, content.SmallBytes)
	if err != nil {
		return fmt.Errorf("compare contents with their names: %w", err)
	}
	var gone [][]byte
	for rows.Next() {
		var sum []byte
		if err = rows.Scan(&sum); err != nil {
			break
		}
		if !there[jobs.Value(sum)] {
			gone = append(gone, sum)
		}
	}
	if err = errors.Join(err, rows.Err(), rows.Close()); err != nil {
		return fmt.Errorf("compare contents with their names: %w", err)
	}
	for _, sum := range gone {
		n, err := s.giveUp(ctx, sum)
		if err != nil {
			return err
		}
		s.opt.Log.Error("an input or output is missing on this disk", "sha512", jobs.Value(sum).String()[:16], "jobs", n)
	}
	return nil
}

// giveUp ends the jobs that need a content which is gone, and returns how many: an open
// one fails, and a completed one has no output any more.
func (s *Store) giveUp(ctx context.Context, sum []byte) (int, error) {
	n := 0
	err := s.write(ctx, 1, func(w *writer) error {
		n = 0
		rows, err := w.conn.QueryContext(ctx, "SELECT n FROM names WHERE sum = ?", sum)
		if err != nil {
			return err
		}
		var of []int64
		for rows.Next() {
			var at int64
			if err = rows.Scan(&at); err != nil {
				break
			}
			of = append(of, at)
		}
		if err := errors.Join(err, rows.Err(), rows.Close()); err != nil {
			return err
		}
		for _, at := range of {
			n++
			if w.s.opt.Pair {
				if parked, err := w.parkOwn(at, jobs.Value(sum)); parked || err != nil {
					if err != nil {
						return err
					}
					continue
				}
			}
			if err := w.loseContent(at, sum); err != nil {
				return err
			}
		}
		return nil
	})
	return n, err
}

func (w *writer) loseContent(n int64, sum []byte) error {
	r, err := scanRow(w.conn.QueryRowContext(context.Background(), rowByNSQL, n))
	if err != nil {
		return err
	}
	t, found, err := w.taskOf(n)
	if err != nil || !found {
		return err
	}
	if !r.job.Ended() {
		what := "its input is"
		if !bytes.Equal(t.input, sum) {
			what = "a file that came along with it is"
		}
		if _, _, _, err := w.change(r.job.ID, func(j jobs.Job) (jobs.Job, bool) {
			return j.Fail(what+" no longer on the disk of node "+w.s.opt.Node+": submit it again", w.stamp())
		}); err != nil {
			return err
		}
		if t, _, err = w.taskOf(n); err != nil {
			return err
		}
	}
	t.Expired, t.Due = bytes.Equal(t.output, sum), time.Time{}
	if err := w.dropContents(&t); err != nil {
		return err
	}
	return w.saveTask(&t)
}

// errNoContent is returned where a job has no such content any more.
func errNoContent(id jobs.ID, what, why string) error {
	return jobs.Errorf(jobs.CodeNotCompleted, "job %s has no %s: %s", id, what, why)
}

// content opens one that a job names. It is fs.ErrNotExist if it is not there.
func (s *Store) content(ctx context.Context, c jobs.Content) (io.ReadSeekCloser, error) {
	switch {
	case c.Size == 0:
		return nopCloser{bytes.NewReader(nil)}, nil
	case c.Size > content.SmallBytes:
		f, err := s.files.Open(c.Sum)
		if err != nil {
			return nil, err
		}
		return f, nil
	}
	var b []byte
	err := s.read.QueryRowContext(ctx, smallSQL, c.Sum[:]).Scan(&b)
	if err == sql.ErrNoRows {
		return nil, fs.ErrNotExist
	}
	return nopCloser{bytes.NewReader(b)}, s.readError("read a content", err)
}

type nopCloser struct{ io.ReadSeeker }

func (nopCloser) Close() error { return nil }

var _ io.ReadSeekCloser = (*os.File)(nil)

// Input opens the input of a job of a kind.
func (s *Store) Input(ctx context.Context, j jobs.Job) (jobs.File, error) {
	return s.file(ctx, j, "input", func(t *taskRow) (jobs.Content, string, string) {
		switch {
		case j.Rank == jobs.Completed || j.Rank == jobs.Cancelled:
			return t.Input, "", "inputs are kept until a job has completed or was cancelled"
		case j.Rank == jobs.Failed && !s.opt.Now().Before(t.Due) && t.input != nil:
			return t.Input, "", "those of failed jobs are kept for " + s.opt.KeepContents.String()
		}
		return t.Input, "", ""
	})
}

// Output opens the output of a completed job of a kind.
func (s *Store) Output(ctx context.Context, j jobs.Job) (jobs.File, error) {
	return s.file(ctx, j, "output", func(t *taskRow) (jobs.Content, string, string) {
		switch {
		case j.Rank == jobs.Open:
			return t.Output, "", "it has not ended yet"
		case j.Rank != jobs.Completed:
			return t.Output, "", map[bool]string{true: "it has failed", false: "it was cancelled"}[j.Rank == jobs.Failed]
		case t.Expired:
			return t.Output, "", "outputs are kept for " + s.opt.KeepContents.String()
		}
		return t.Output, t.OutputType, ""
	})
}

// Stderr opens the end of what the program of a job has said.
func (s *Store) Stderr(ctx context.Context, j jobs.Job) (jobs.File, error) {
	t, found, err := s.task(ctx, j.ID)
	if err != nil {
		return jobs.File{}, err
	}
	if !found {
		return jobs.File{}, errNoContent(j.ID, "messages", "it is a chain of hashes, or was erased")
	}
	var b []byte
	if err := s.read.QueryRowContext(ctx, "SELECT stderr FROM actions WHERE n = ?", t.n).Scan(&b); err != nil && err != sql.ErrNoRows {
		return jobs.File{}, s.readError("read the messages of a program", err)
	}
	return jobs.File{Content: jobs.Content{Size: int64(len(b))}, Name: t.Name, Type: "text/plain", Body: nopCloser{bytes.NewReader(b)}}, nil
}

func (s *Store) file(ctx context.Context, j jobs.Job, what string, of func(*taskRow) (c jobs.Content, mediaType, missing string)) (jobs.File, error) {
	t, found, err := s.task(ctx, j.ID)
	if err != nil {
		return jobs.File{}, err
	}
	if !found {
		return jobs.File{}, errNoContent(j.ID, what, "it is a chain of hashes, or was erased")
	}
	c, mediaType, missing := of(&t)
	if missing != "" {
		return jobs.File{}, errNoContent(j.ID, what, missing)
	}
	body, err := s.content(ctx, c)
	if errors.Is(err, fs.ErrNotExist) {
		return jobs.File{}, errNoContent(j.ID, what, "it was deleted just now, or is missing on this disk")
	}
	if err != nil {
		return jobs.File{}, err
	}
	return jobs.File{Content: c, Name: t.Name, Type: mediaType, Body: body}, nil
}
