package blobstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"workmanager/jobs"
)

// This file detects disk damage in blobs, the job inputs and outputs stored under their SHA-512.

const (
	// Hashing a file above alwaysCheckBytes is slow, so a successful check is trusted for
	// checkedTTL unless the file is modified. Whoever downloads the blob still verifies its hash.
	alwaysCheckBytes = 64 << 20
	checkedTTL       = time.Minute
	// maxChecked bounds the cache of successful checks, Files.checked.
	maxChecked = 1 << 14
)

// ErrDamaged means that a file did not match its hash and was deleted.
var ErrDamaged = errors.New("its bytes do not match its SHA-512")

// check records when a file last matched its hash, and its modification time then.
type check struct{ at, modified time.Time }

// OpenChecked is like Open, but verifies the hash first, as needed before bytes leave this node.
func (f *Files) OpenChecked(sum jobs.Value) (*os.File, error) {
	return f.openChecked(context.Background(), sum)
}

func (f *Files) openChecked(ctx context.Context, sum jobs.Value) (*os.File, error) {
	file, err := f.Open(sum)
	if err != nil {
		return nil, err
	}
	if err := f.check(ctx, sum, file); err != nil {
		_ = file.Close() // read-only
		return nil, fmt.Errorf("read blob: %w", withoutPath(err))
	}
	return file, nil
}

// Verify checks a file against its hash, and evicts the file from the page cache so that the next call
// reads the disk. The error is fs.ErrNotExist or ErrDamaged if the blob is lost.
func (f *Files) Verify(ctx context.Context, sum jobs.Value) error {
	file, err := f.openChecked(ctx, sum)
	if err != nil {
		return err
	}
	evictCache(file)
	return file.Close()
}

// Size returns the size of a blob's file. The error is fs.ErrNotExist if there is none.
func (f *Files) Size(sum jobs.Value) (int64, error) {
	info, err := os.Stat(f.path(sum))
	if err != nil {
		return 0, fmt.Errorf("stat blob: %w", withoutPath(err))
	}
	return info.Size(), nil
}

// holdStored pins the stored copy of the blob in the upload p, if the copy is intact.
// A damaged copy is deleted, so that p replaces it. Comparing the bytes is cheaper than hashing them.
func (p *partialUpload) holdStored(sum jobs.Value) (*Held, bool) {
	f := p.files
	if !f.Has(sum) {
		return nil, false
	}
	if !p.equals(sum) {
		file, err := f.OpenChecked(sum)
		if errors.Is(err, ErrDamaged) {
			f.opt.Log.Error("a blob was damaged on this disk; an upload replaces it", "sha512", sum.String()[:16])
		}
		if err != nil {
			return nil, false
		}
		_ = file.Close() // it was only read
	}
	return f.Hold(sum)
}

// equals reports whether the stored blob is readable and has the same bytes as p.
func (p *partialUpload) equals(sum jobs.Value) bool {
	stored, err := p.files.Open(sum)
	if err != nil {
		return false
	}
	defer stored.Close()

	buf := buffers.Get().(*[bufferBytes]byte)
	defer buffers.Put(buf)
	a, b := buf[:bufferBytes/2], buf[bufferBytes/2:]

	for at := int64(0); ; at += int64(len(a)) {
		n, errA := stored.ReadAt(a, at)
		m, errB := p.file.ReadAt(b, at)
		if errA != errB || !bytes.Equal(a[:n], b[:m]) {
			return false
		}
		if errA != nil {
			return errA == io.EOF
		}
	}
}

func (f *Files) check(ctx context.Context, sum jobs.Value, file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}

	f.mu.Lock()
	last, size := f.checked[sum], f.sizes[sum[0]][sum]
	f.mu.Unlock()
	if last.modified.Equal(info.ModTime()) && size == info.Size() && time.Since(last.at) < checkedTTL {
		return nil
	}

	hash, buf := sha512.New(), buffers.Get().(*[bufferBytes]byte)
	defer buffers.Put(buf)
	for at := int64(0); at < info.Size(); at += bufferBytes {
		n, err := file.ReadAt(buf[:], at)
		if err == io.EOF {
			err = nil
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		hash.Write(buf[:n])
	}

	if jobs.Value(hash.Sum(nil)) == sum {
		f.markChecked(sum, info)
		return nil
	}

	u := f.lockBlob(sum)
	defer f.unlockBlob(sum, u)
	if now, err := os.Stat(f.path(sum)); err == nil && os.SameFile(now, info) { // otherwise the file was replaced meanwhile
		if err := os.Remove(f.path(sum)); err != nil {
			return err
		}
		f.removeFromIndex(sum)
	}

	return ErrDamaged
}

// markChecked caches a successful check of a large file.
func (f *Files) markChecked(sum jobs.Value, info os.FileInfo) {
	if info.Size() <= alwaysCheckBytes {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.checked == nil || len(f.checked) >= maxChecked {
		f.checked = map[jobs.Value]check{}
	}
	f.checked[sum] = check{time.Now(), info.ModTime()}
}
