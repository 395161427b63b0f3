package blobstore

import (
	"bytes"
	"context"
	"crypto/sha512"
	"io"
	"slices"
	"sync"

	"workmanager/jobs/space"
)

// A medium blob is larger than SmallBytes, and at most MediumBytes. If it is an input, the database stores it while
// space.Files.InlineLimit permits, which saves a file and two syncs. Such an inline input counts against the room for
// files. Any other medium blob is a file.

const (
	// MediumBytes is the size of the largest blob that the database may store.
	MediumBytes = 32 << 10

	// maxBufferedBytes bounds the medium inputs that wait in memory for their commit. Further ones are files.
	maxBufferedBytes = 8 << 20
)

var mediumBuffers = sync.Pool{New: func() any { return new([MediumBytes + 1]byte) }}

// IsMedium reports whether a blob of that size may be either in the database or a file.
func IsMedium(size int64) bool { return SmallBytes < size && size <= MediumBytes }

// OnlySmall returns the blobs of at most SmallBytes. It does not change its argument.
func OnlySmall(blobs [][]byte) [][]byte {
	return slices.DeleteFunc(slices.Clone(blobs), func(b []byte) bool { return len(b) > SmallBytes })
}

// ReceiveInput is Receive, except that a medium blob is returned in Held.Small if the database may store it.
func (f *Files) ReceiveInput(ctx context.Context, r io.Reader, max int64) (*Held, error) {
	return f.receive(ctx, r, max, claim{purpose: space.PurposeOf(ctx), mayInline: true})
}

// bufferOrWriteFile is writeFile for a blob that may be stored inline.
func (f *Files) bufferOrWriteFile(in *uploadReader, head []byte, c claim) (*Held, error) {
	buf := mediumBuffers.Get().(*[MediumBytes + 1]byte)
	defer mediumBuffers.Put(buf)

	n := copy(buf[:], head)
	m, err := in.fill(buf[n:])
	if err != nil && err != io.EOF {
		return nil, err
	}
	data := buf[:n+m]

	if size := int64(len(data)); size <= MediumBytes && f.reserveBuffer(size, c) {
		h := &Held{Sum: sha512.Sum512(data), Size: size, Small: bytes.Clone(data), files: f}
		if !f.Has(h.Sum) { // otherwise writeFile checks the existing file, and replaces it if it is damaged
			return h, nil
		}
		h.Release()
	}
	return f.writeFile(in, data, c)
}

// reserveBuffer reserves n bytes of memory and of room for an inline input, and reports whether all limits permit that.
func (f *Files) reserveBuffer(n int64, c claim) bool {
	m, err := f.measureDisk()
	if err != nil {
		return false
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	m.Bytes = f.bytes + f.reserved
	buffered := f.buffered + n
	if buffered > maxBufferedBytes || f.inline+buffered > m.InlineLimit() || c.check(m, n) != nil {
		return false
	}

	f.buffered = buffered
	f.reserved += n
	return true
}

func (f *Files) releaseBuffer(n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.buffered -= n
	f.reserved -= n
}

// CanInlineCopies reports whether the database may store n more bytes of the peer's inline inputs. Each node may have
// filled its own limit with them, so twice the limit applies.
func (f *Files) CanInlineCopies(n int64) bool {
	m, err := f.Measure()
	if err != nil || n > m.Ladder().Left(space.Replica, 0) {
		return false
	}
	return f.InlineBytes()+n <= 2*m.InlineLimit()
}

// AddInline records that a commit has changed the size of the inline inputs by n bytes.
func (f *Files) AddInline(n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inline += n
	f.bytes += n
}

// InlineBytes returns the size of the medium blobs in the database.
func (f *Files) InlineBytes() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.inline
}
