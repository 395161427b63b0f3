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
	"workmanager/jobs/blobstore"
	"workmanager/jobs/space"
)

// A client uploads files first, and then submits a job that refers to the files by hash. Pending
// uploads are tracked in memory, so the client must upload again after a restart. Hashes are public,
// so knowing a hash grants no access: a client may use only its own uploads and its jobs' files (blobs).

const (
	// UploadTTL is how long an unreferenced upload is kept.
	UploadTTL = time.Hour
	// maxUploads bounds the pending uploads of one client, since small blobs are in memory. The
	// oldest upload is evicted first.
	maxUploads = 4096
)

// uploads holds the pending uploads of all clients, and is safe for concurrent use.
type uploads struct {
	mu sync.Mutex // guards the map "of"; never held over I/O
	of map[string]*clientUploads
}

type clientUploads struct {
	by    map[jobs.Value]*pendingUpload
	bytes int64 // size of the unreferenced uploads; referenced blobs count in refWriter.usage
}

// pendingUpload is an uploaded blob that is kept for a while, so that the client can refer to it in new jobs.
type pendingUpload struct {
	held       *blobstore.Held
	until      time.Time
	referenced bool // a job of the same client references the blob
}

type ownedBlob struct {
	owner string
	sum   jobs.Value
}

// uploadRefChange is an undo record for setReferenced, used in a rollback.
type uploadRefChange struct {
	ownedBlob
	referenced bool
}

// keep stores a hold (a pin against deletion) until the given time. The caller must release toRelease unless it is nil.
// toRelease is the parameter "held" if the blob was already kept, or else the hold of an upload evicted to make room.
func (u *uploads) keep(owner string, held *blobstore.Held, referenced bool, until time.Time) (toRelease *blobstore.Held) {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.of[owner]
	if c == nil {
		c = &clientUploads{by: map[jobs.Value]*pendingUpload{}}
		if u.of == nil {
			u.of = map[string]*clientUploads{}
		}
		u.of[owner] = c
	}

	if k := c.by[held.Sum]; k != nil {
		k.until = until
		c.setReferenced(k, referenced)
		return held
	}

	if len(c.by) >= maxUploads {
		var oldest *pendingUpload
		for _, k := range c.by {
			if oldest == nil || k.until.Before(oldest.until) {
				oldest = k
			}
		}
		c.remove(oldest)
		toRelease = oldest.held
	}

	k := &pendingUpload{held: held, until: until}
	c.by[held.Sum] = k
	c.bytes += held.Size
	c.setReferenced(k, referenced)
	return toRelease
}

// setReferenced updates an upload and the byte count, and reports whether anything changed.
func (c *clientUploads) setReferenced(k *pendingUpload, referenced bool) bool {
	if k.referenced == referenced {
		return false
	}
	if k.referenced = referenced; referenced {
		c.bytes -= k.held.Size
	} else {
		c.bytes += k.held.Size
	}
	return true
}

func (c *clientUploads) remove(k *pendingUpload) {
	c.setReferenced(k, false)
	c.bytes -= k.held.Size
	delete(c.by, k.held.Sum)
}

// find returns a client's upload, or nil. u.mu is held.
func (u *uploads) find(owner string, sum jobs.Value) (*clientUploads, *pendingUpload) {
	if c := u.of[owner]; c != nil {
		return c, c.by[sum]
	}
	return nil, nil
}

// setReferenced records whether a job of the client references a blob, and reports whether a
// pending upload changed.
func (u *uploads) setReferenced(owner string, sum jobs.Value, referenced bool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	c, k := u.find(owner, sum)
	return k != nil && c.setReferenced(k, referenced)
}

func (u *uploads) get(owner string, sum jobs.Value) (*blobstore.Held, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, k := u.find(owner, sum)
	if k == nil {
		return nil, false
	}
	return k.held, true
}

// unreferencedBytes returns the part of a client's bytes that is due to the upload of one blob.
func (u *uploads) unreferencedBytes(owner string, sum jobs.Value) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, k := u.find(owner, sum); k != nil && !k.referenced {
		return k.held.Size
	}
	return 0
}

// bytes returns the total size of a client's unreferenced uploads.
func (u *uploads) bytes(owner string) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c := u.of[owner]; c != nil {
		return c.bytes
	}
	return 0
}

// drop releases an upload after a job with the same blob was purged.
func (u *uploads) drop(owner string, sum jobs.Value) {
	if held, ok := u.get(owner, sum); ok {
		u.forget(owner, held)
		held.Release()
	}
}

// forget removes a hold from the client's pending uploads, but does not call Release.
func (u *uploads) forget(owner string, held *blobstore.Held) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c, k := u.find(owner, held.Sum); k != nil && k.held == held {
		c.remove(k)
	}
}

// ExpireUploads releases the uploads that are older than UploadTTL.
func (s *Blobs) ExpireUploads() {
	now := s.opt.Now()
	var toRelease []*blobstore.Held

	s.uploads.mu.Lock()
	for owner, c := range s.uploads.of {
		for _, k := range c.by {
			if !k.until.After(now) {
				c.remove(k)
				toRelease = append(toRelease, k.held)
			}
		}
		if len(c.by) == 0 {
			delete(s.uploads.of, owner)
		}
	}
	s.uploads.mu.Unlock()

	for _, h := range toRelease {
		h.Release()
	}
}

// KeepUpload keeps an upload for UploadTTL, for use in the client's jobs. KeepUpload is idempotent.
func (s *Blobs) KeepUpload(ctx context.Context, owner string, u *Upload) error {
	if u.held.Size == 0 {
		return nil
	}
	ownHold, err := s.duplicateHold(ctx, u.held)
	if err != nil {
		return err
	}

	var refused error
	var toRelease []*blobstore.Held // to release after the transaction
	err = s.write(ctx, 1, func(w *writer) error {
		s.uploads.forget(owner, ownHold) // the transaction may be a retry
		refused = w.refs.checkQuota(owner, space.PurposeOf(ctx), u)
		if refused != nil {
			return nil
		}
		referenced, err := w.refs.isReferencedBy(owner, ownHold.Sum[:])
		if err != nil {
			return err
		}
		if h := s.uploads.keep(owner, ownHold, referenced, s.opt.Now().Add(UploadTTL)); h != nil {
			toRelease = append(toRelease, h)
		}
		return nil
	})

	if err != nil {
		s.uploads.forget(owner, ownHold)
	}
	if held, ok := s.uploads.get(owner, ownHold.Sum); !ok || held != ownHold {
		toRelease = append(toRelease, ownHold) // a second release does nothing
	}
	for _, h := range toRelease {
		h.Release()
	}
	return errors.Join(err, refused)
}

// duplicateHold returns a hold that may last long. So it moves a medium blob from memory to a file.
func (s *Blobs) duplicateHold(ctx context.Context, h *blobstore.Held) (*blobstore.Held, error) {
	if len(h.Small) > blobstore.SmallBytes {
		return s.files.Receive(ctx, bytes.NewReader(h.Small), h.Size)
	}
	if h.Small != nil {
		return &blobstore.Held{Sum: h.Sum, Size: h.Size, Small: h.Small}, nil
	}
	if own, ok := s.files.Hold(h.Sum); ok {
		return own, nil
	}
	return nil, fmt.Errorf("hold a blob: %w", fs.ErrNotExist)
}

// HoldContent pins a blob for a new job. The blob must be among the client's uploads or referenced by
// one of the client's jobs. An unknown blob and another client's blob give the same error.
func (s *Blobs) HoldContent(ctx context.Context, owner string, sum jobs.Value) (*Upload, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	if sum == jobs.EmptyContent.Sum {
		return &Upload{&blobstore.Held{Sum: sum, Small: []byte{}}}, nil
	}

	if held, ok := s.uploads.get(owner, sum); ok {
		if own, err := s.duplicateHold(ctx, held); err == nil {
			return &Upload{own}, nil
		}
	}

	var size int64
	var b []byte
	err := s.lookup(ctx, ownerRefSQL, sum[:], owner).Scan(&size)
	switch {
	case err == sql.ErrNoRows:
		b, err = s.ownedSmallBlob(ctx, owner, sum)
	case err != nil:
		return nil, s.readError("look up a blob", err)
	default:
		if held, ok := s.files.Hold(sum); ok {
			return &Upload{held}, nil
		}
		err = s.lookup(ctx, inlineBlobSQL, sum[:]).Scan(&b)
	}
	if err == sql.ErrNoRows || err == nil && sha512.Sum512(b) != sum { // if the bytes are damaged, a new upload will replace them
		return nil, errNotUploaded(sum)
	}
	if err != nil {
		return nil, s.readError("read a blob", err)
	}

	held, err := s.duplicateHold(ctx, &blobstore.Held{Sum: sum, Size: int64(len(b)), Small: b})
	if err != nil {
		return nil, err
	}
	return &Upload{held}, nil
}

// OpenUpload opens an upload for copying. The receiver must verify the hash.
func (s *Blobs) OpenUpload(u *Upload) (io.ReadCloser, error) {
	if u.held.Small != nil {
		return io.NopCloser(bytes.NewReader(u.held.Small)), nil
	}
	return s.files.Open(u.held.Sum)
}

func errNotUploaded(sum jobs.Value) error {
	return jobs.Errorf(jobs.CodeNotUploaded, "blob %s… is not uploaded: upload it first with PUT /v1/contents/{sha512}, then submit the job", sum.String()[:16])
}
