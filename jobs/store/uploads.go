package store

import (
	"bytes"
	"context"
	"crypto/sha512"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/content"
)

// A client uploads the files of its jobs first, and names them by their hash when it
// submits. Until then an upload is held for it, in memory: after a restart it is to be
// uploaded again. A hash is published as the value of a job, so knowing one is no right to
// the content: only who has uploaded it, or has a job that names it, may name it in another.

const (
	// UploadTTL is for how long an upload is held that no job needs.
	UploadTTL = time.Hour
	// maxUploads bounds the uploads that are held for one client: small ones are in
	// memory. Beyond it the oldest go.
	maxUploads = 4096
)

// uploads are the contents that are held for clients. It is safe for concurrent use.
type uploads struct {
	mu sync.Mutex // guards of; never held over I/O
	of map[string]*clientUploads
}

type clientUploads struct {
	by    map[jobs.Value]*keptUpload
	bytes int64 // of those that no job of the client names: the others count there
}

type keptUpload struct {
	held  *content.Held
	until time.Time
	named bool // a job of the client names it
}

// ownedContent is a content of a client.
type ownedContent struct {
	owner string
	sum   jobs.Value
}

// namedUpload is a change in the open transaction: whether a job names an upload.
type namedUpload struct {
	ownedContent
	named bool
}

// keep holds an upload until then. It returns the hold that is to be released instead, nil if
// there is none: another of the same content, or that of the oldest upload.
func (u *uploads) keep(owner string, held *content.Held, named bool, until time.Time) (over *content.Held) {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.of[owner]
	if c == nil {
		c = &clientUploads{by: map[jobs.Value]*keptUpload{}}
		if u.of == nil {
			u.of = map[string]*clientUploads{}
		}
		u.of[owner] = c
	}
	if k := c.by[held.Sum]; k != nil {
		k.until = until
		c.name(k, named)
		return held
	}
	if len(c.by) >= maxUploads {
		var oldest *keptUpload
		for _, k := range c.by {
			if oldest == nil || k.until.Before(oldest.until) {
				oldest = k
			}
		}
		c.remove(oldest)
		over = oldest.held
	}
	k := &keptUpload{held: held, until: until}
	c.by[held.Sum] = k
	c.bytes += held.Size
	c.name(k, named)
	return over
}

// name notes whether a job names the upload, and reports whether that is new.
func (c *clientUploads) name(k *keptUpload, named bool) bool {
	if k.named == named {
		return false
	}
	if k.named = named; named {
		c.bytes -= k.held.Size
	} else {
		c.bytes += k.held.Size
	}
	return true
}

func (c *clientUploads) remove(k *keptUpload) {
	c.name(k, false)
	c.bytes -= k.held.Size
	delete(c.by, k.held.Sum)
}

// find returns an upload of a client, nil if there is none. u.mu is locked.
func (u *uploads) find(owner string, sum jobs.Value) (*clientUploads, *keptUpload) {
	if c := u.of[owner]; c != nil {
		return c, c.by[sum]
	}
	return nil, nil
}

// named notes that a job of the client names a content from now on, or that none does. It
// reports whether that concerns an upload.
func (u *uploads) named(owner string, sum jobs.Value, named bool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	c, k := u.find(owner, sum)
	return k != nil && c.name(k, named)
}

// get returns what is held for a client.
func (u *uploads) get(owner string, sum jobs.Value) (*content.Held, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, k := u.find(owner, sum)
	if k == nil {
		return nil, false
	}
	return k.held, true
}

// bytes returns the size of the uploads of a client that no job of its names.
func (u *uploads) bytes(owner string) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c := u.of[owner]; c != nil {
		return c.bytes
	}
	return 0
}

// drop ends the hold of an upload: a job was purged that had the content.
func (u *uploads) drop(owner string, sum jobs.Value) {
	if held, ok := u.get(owner, sum); ok {
		u.forget(owner, held)
		held.Release()
	}
}

// forget removes a hold, if it is there.
func (u *uploads) forget(owner string, held *content.Held) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c, k := u.find(owner, held.Sum); k != nil && k.held == held {
		c.remove(k)
	}
}

// ExpireUploads ends the holds of uploads whose time is over.
func (s *Store) ExpireUploads() {
	now := s.opt.Now()
	var over []*content.Held
	s.uploads.mu.Lock()
	for owner, c := range s.uploads.of {
		for _, k := range c.by {
			if !k.until.After(now) {
				c.remove(k)
				over = append(over, k.held)
			}
		}
		if len(c.by) == 0 {
			delete(s.uploads.of, owner)
		}
	}
	s.uploads.mu.Unlock()
	for _, h := range over {
		h.Release()
	}
}

// KeepUpload holds an upload for a client for UploadTTL from now, so that it can name the content
// in a job. It is safe to repeat.
func (s *Store) KeepUpload(ctx context.Context, owner string, u *Upload) error {
	if u.held.Size == 0 {
		return nil
	}
	own, err := s.holdAgain(u.held)
	if err != nil {
		return err
	}
	var refused error
	var over []*content.Held // to release, once the transaction is over
	err = s.write(ctx, 1, func(w *writer) error {
		s.uploads.forget(owner, own) // it may run again
		if refused = w.overContents(owner, u); refused != nil {
			return nil
		}
		named, err := w.owns(owner, own.Sum[:])
		if err != nil {
			return err
		}
		if h := s.uploads.keep(owner, own, named, s.opt.Now().Add(UploadTTL)); h != nil {
			over = append(over, h)
		}
		return nil
	})
	if err != nil {
		s.uploads.forget(owner, own)
	}
	if held, ok := s.uploads.get(owner, own.Sum); !ok || held != own {
		over = append(over, own) // a second release does nothing
	}
	for _, h := range over {
		h.Release()
	}
	return errors.Join(err, refused)
}

// holdAgain returns a hold of its own on a content that is held.
func (s *Store) holdAgain(h *content.Held) (*content.Held, error) {
	if h.Small != nil {
		return &content.Held{Sum: h.Sum, Size: h.Size, Small: h.Small}, nil
	}
	if own, ok := s.files.Hold(h.Sum); ok {
		return own, nil
	}
	return nil, fmt.Errorf("hold a content: %w", fs.ErrNotExist)
}

// HoldContent returns a content that a client has uploaded, or that a job of its names, for a job
// that will name it. The error is the same for what is not here and what is another's.
func (s *Store) HoldContent(ctx context.Context, owner string, sum jobs.Value) (*Upload, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	if sum == jobs.EmptyContent.Sum {
		return &Upload{&content.Held{Sum: sum, Small: []byte{}}}, nil
	}
	if held, ok := s.uploads.get(owner, sum); ok {
		if own, err := s.holdAgain(held); err == nil {
			return &Upload{own}, nil
		}
	}
	var size int64
	err := s.read.QueryRowContext(ctx, ownsSQL, sum[:], owner).Scan(&size)
	if err == sql.ErrNoRows {
		return nil, errNotUploaded(sum)
	}
	if err != nil {
		return nil, s.readError("look for a content", err)
	}
	if size > content.SmallBytes {
		if held, ok := s.files.Hold(sum); ok {
			return &Upload{held}, nil
		}
		return nil, errNotUploaded(sum)
	}
	var b []byte
	err = s.read.QueryRowContext(ctx, smallSQL, sum[:]).Scan(&b)
	if err == sql.ErrNoRows || err == nil && sha512.Sum512(b) != sum { // an upload replaces damaged bytes
		return nil, errNotUploaded(sum)
	}
	return &Upload{&content.Held{Sum: sum, Size: int64(len(b)), Small: b}}, s.readError("read a content", err)
}

// OpenUpload opens the bytes of an upload for a copy. The reader of the copy checks its hash.
func (s *Store) OpenUpload(u *Upload) (io.ReadCloser, error) {
	if u.held.Small != nil {
		return io.NopCloser(bytes.NewReader(u.held.Small)), nil
	}
	return s.files.Open(u.held.Sum)
}

func errNotUploaded(sum jobs.Value) error {
	return jobs.Errorf(jobs.CodeNotUploaded, "you have no content %s… here: upload it first, by PUT /v1/contents/{sha512}, and then submit the job", sum.String()[:16])
}
