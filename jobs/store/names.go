package store

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"path/filepath"
	"slices"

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

// AdoptFiles is Upload for files that may be taken as they are. It returns an upload or an
// error for each.
func (s *Store) AdoptFiles(ctx context.Context, names []string, max int64) ([]jobs.Upload, []error) {
	uploads := make([]jobs.Upload, len(names))
	err := s.Err()
	if full := s.disk.usage().Full; err == nil && full != nil {
		err = full
	}
	if err != nil {
		return uploads, slices.Repeat([]error{err}, len(names))
	}
	held, errs := s.files.Adopt(ctx, names, max)
	for i, h := range held {
		if h != nil {
			uploads[i] = &Upload{h}
		}
	}
	return uploads, errs
}

const (
	nameSQL      = `INSERT INTO names (sum, owner, n, role, size) VALUES (?, ?, ?, ?, ?) ON CONFLICT DO NOTHING`
	unnameSQL    = `DELETE FROM names WHERE sum = ? AND owner = ? AND n = ? AND role = ? RETURNING size`
	renameSQL    = `UPDATE names SET role = ?5 WHERE sum = ?1 AND owner = ?2 AND n = ?3 AND role = ?4`
	namedSQL     = `SELECT 1 FROM names WHERE sum = ? LIMIT 1`
	ownsSQL      = `SELECT size FROM names WHERE sum = ? AND owner = ? LIMIT 1`
	namesSQL     = `SELECT 1 FROM names WHERE sum = ? AND owner = ? AND n = ? AND role = ?`
	smallSQL     = `SELECT bytes FROM contents WHERE sum = ?`
	keepSmallSQL = `INSERT INTO contents (sum, bytes) VALUES (?, ?) ON CONFLICT (sum) DO UPDATE SET bytes = excluded.bytes WHERE bytes <> excluded.bytes`
	useSQL       = `SELECT owner, sum(size) FROM (SELECT owner, max(size) AS size FROM names GROUP BY sum, owner) GROUP BY owner`
	allNamesSQL  = `SELECT DISTINCT sum FROM names WHERE size > ?`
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
		return w.once.exec(keepSmallSQL, c.Sum[:], own.held.Small)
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
	if jobs.Broken(jobs.RuleRowThenUnlink) || jobs.Broken(jobs.RuleSharedStays) && w.purging {
		w.unlinkEarly(jobs.Content{Sum: jobs.Value(sum)})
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
	if have := w.bytesOf(owner); have+size > most/contentsOf {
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
		if c.Size > content.SmallBytes && !(jobs.Broken(jobs.RuleUnlinkThenConfirm) && w.purging) {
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
	if s.contentUse, err = countsByKey(ctx, s.w.conn.QueryContext, useSQL); err != nil {
		return fmt.Errorf("read the blob usage of clients: %w", err)
	}
	if _, err := s.files.Sweep(); err != nil {
		return err
	}
	return s.missContents(ctx)
}
