package blobstore

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/space"
)

// bufferBytes is the size of each write, and the memory that an upload uses.
const bufferBytes = 256 << 10

// writeBehindBytes is the size beyond which an upload is flushed while streaming. Otherwise database
// commits would wait behind a large final sync.
const writeBehindBytes = 8 * bufferBytes

var (
	buffers = sync.Pool{New: func() any { return new([bufferBytes]byte) }}
	// headBuffers hold the first bytes of an upload, which show whether it exceeds SmallBytes.
	headBuffers = sync.Pool{New: func() any { return new([SmallBytes + 1]byte) }}
)

// Receive stores the bytes from r as a blob, a file named by SHA-512, which is pinned until Held.Release. The file is
// durable on return. A blob of at most SmallBytes gets no file, and is returned in Held.Small instead.
// The error is a *jobs.Error if the blob exceeds max bytes, Options.MaxBytes (the limit for all blobs) or the free
// space; an upload needs space even if the blob already exists. The purpose in ctx decides how much of the space it may use.
// No file is left after an error. Cancellation is noticed between reads.
func (f *Files) Receive(ctx context.Context, r io.Reader, max int64) (*Held, error) {
	return f.receive(ctx, r, max, claim{purpose: space.PurposeOf(ctx)})
}

// ReceiveCopy is Receive for a blob that the peer has accepted. Options.MaxBytes does not apply.
func (f *Files) ReceiveCopy(ctx context.Context, r io.Reader, size int64) (*Held, error) {
	c := claim{purpose: space.Replica}
	if m, err := f.Measure(); err == nil && size > SmallBytes {
		if err := c.check(m, size); err != nil { // fail before the transfer
			return nil, err
		}
	}
	return f.receive(ctx, r, size, c)
}

func (f *Files) receive(ctx context.Context, r io.Reader, max int64, c claim) (*Held, error) {
	in := &uploadReader{ctx: ctx, r: r, left: max, max: max}
	buf := headBuffers.Get().(*[SmallBytes + 1]byte)
	defer headBuffers.Put(buf)
	head := buf[:]
	n, err := in.fill(head)
	if err == io.EOF && n <= SmallBytes {
		return &Held{Sum: sha512.Sum512(head[:n]), Size: int64(n), Small: bytes.Clone(head[:n])}, nil
	}
	if err != nil && err != io.EOF {
		return nil, err
	}

	if c.mayInline {
		return f.bufferOrWriteFile(in, head, c)
	}
	return f.writeFile(in, head, c)
}

// writeFile stores head and the rest of in as a file.
func (f *Files) writeFile(in *uploadReader, head []byte, c claim) (_ *Held, err error) {
	var sum jobs.Value
	defer func() { f.recordWrite(sum, err) }()

	p, err := f.newPartialUpload()
	if err != nil {
		return nil, err
	}
	defer p.remove()
	p.claim = c
	if sum, err = p.copy(in, head); err != nil {
		return nil, err
	}
	if h, ok := p.holdStored(sum); ok {
		return h, nil
	}

	if err := in.ctx.Err(); err != nil {
		return nil, fmt.Errorf("receive blob: %w", err)
	}
	if err := p.file.Sync(); err != nil {
		return nil, wrapDiskError("write blob", err)
	}
	return p.commit(sum)
}

// uploadReader reads an upload under a size limit and a context.
type uploadReader struct {
	ctx  context.Context
	r    io.Reader
	left int64 // bytes left before max is exceeded
	max  int64
	end  bool // r has returned io.EOF
}

// fill reads until b is full. The error is io.EOF at the end of the upload.
func (in *uploadReader) fill(b []byte) (n int, err error) {
	for n < len(b) && !in.end {
		if err := in.ctx.Err(); err != nil {
			return n, fmt.Errorf("receive blob: %w", err)
		}
		m, err := in.r.Read(b[n:])
		n += m
		if in.left -= int64(m); in.left < 0 {
			return n, tooLargeError(in.max)
		}
		if in.end = err == io.EOF; err != nil && !in.end {
			return n, fmt.Errorf("receive blob: %w", err)
		}
	}
	if in.end {
		return n, io.EOF
	}
	return n, nil
}

func tooLargeError(max int64) error {
	return jobs.Errorf(jobs.CodeTooLarge, "the upload is larger than %s: send less, or raise --max-input-bytes", formatSize(max))
}

// partialUpload is an upload in a temporary file.
type partialUpload struct {
	claim
	files       *Files
	file        *os.File
	isCommitted bool // the file was renamed to its hash
}

func (f *Files) newPartialUpload() (*partialUpload, error) {
	if err := f.prepare(); err != nil {
		return nil, wrapDiskError("create blob directory", err)
	}
	file, err := os.CreateTemp(filepath.Join(f.dir, tmpName), "")
	if err != nil {
		return nil, wrapDiskError("create blob file", err)
	}
	return &partialUpload{files: f, file: file}, nil
}

// copy writes head and the rest of in, and returns the hash of both.
func (p *partialUpload) copy(in *uploadReader, head []byte) (jobs.Value, error) {
	buf := buffers.Get().(*[bufferBytes]byte)
	defer buffers.Put(buf)
	hash := sha512.New()
	for n, ended := copy(buf[:], head), false; !ended; n = 0 {
		m, err := in.fill(buf[n:])
		if ended = err == io.EOF; err != nil && !ended {
			return jobs.Value{}, err
		}
		b := buf[:n+m]
		if err := p.files.reserve(int64(len(b)), &p.claim); err != nil {
			return jobs.Value{}, err
		}
		if _, err = p.file.Write(b); err == nil && p.size > writeBehindBytes {
			err = writeBehind(p.file)
		}
		if err != nil {
			return jobs.Value{}, wrapDiskError("write blob", err)
		}
		hash.Write(b)
	}
	return jobs.Value(hash.Sum(nil)), nil
}

// commit durably renames the file to its hash, and pins the blob. If a concurrent
// upload of the same blob finished first, that file is used.
func (p *partialUpload) commit(sum jobs.Value) (*Held, error) {
	f := p.files
	u := f.lockBlob(sum)
	defer f.unlockBlob(sum, u)
	if info, err := os.Stat(f.path(sum)); err == nil && info.Size() == p.size {
		return f.hold(sum, p.size, u), nil
	}
	if err := p.rename(sum); err != nil {
		return nil, err
	}
	p.markStored(sum)
	if info, err := p.file.Stat(); err == nil {
		f.markChecked(sum, info)
	}
	return f.hold(sum, p.size, u), nil
}

// rename durably gives the file the name of a blob.
func (p *partialUpload) rename(sum jobs.Value) error {
	f := p.files
	name, shard := f.path(sum), &f.shards[sum[0]]
	if err := shard.create(); err != nil {
		return wrapDiskError("create blob directory", err)
	}
	if err := os.Rename(p.file.Name(), name); err != nil {
		return wrapDiskError("rename blob", err)
	}
	if err := shard.sync(); err != nil {
		err = wrapDiskError("sync blob directory", err)
		if rm := os.Remove(name); rm != nil {
			err = errors.Join(err, withoutPath(rm))
		}
		f.removeFromIndex(sum)
		return err
	}
	return nil
}

func (p *partialUpload) markStored(sum jobs.Value) {
	p.isCommitted = true
	p.files.mu.Lock()
	defer p.files.mu.Unlock()
	p.files.reserved -= p.size
	p.files.addToIndex(sum, p.size)
}

func (p *partialUpload) remove() {
	_ = p.file.Close() // already synced, or about to be deleted
	if p.isCommitted {
		return
	}
	if err := os.Remove(p.file.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.files.opt.Log.Warn("cannot delete a partial upload; it remains until the next start", "err", withoutPath(err))
	}
	p.files.mu.Lock()
	defer p.files.mu.Unlock()
	p.files.reserved -= p.size
}
