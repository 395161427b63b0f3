package hashchain

import (
	"crypto/sha512"
	"hash"
	"io"
	"sync"
)

// Chunk is a good number of steps for one [Executor.Advance]. A SIMD kernel cannot be preempted, so Chunk
// bounds how long it delays the garbage collector, a cancellation or the release of a lease: about 0.1 to
// 0.5 ms.
const Chunk = 1024

// maxWriteBytes bounds one Write: crypto/sha512 has no preemption point within
// one, and 64 MiB at once would stop every goroutine for 0.1 s.
const maxWriteBytes = 64 << 10

// Value returns v(iterations) of data, using only the standard library.
// Iterations below 1 count as 1.
func Value(data []byte, iterations uint64) [64]byte {
	h := sha512.New()
	for len(data) > maxWriteBytes {
		h.Write(data[:maxWriteBytes])
		data = data[maxWriteBytes:]
	}
	h.Write(data)
	var v [64]byte
	h.Sum(v[:0])
	for ; iterations > 1; iterations-- {
		v = sha512.Sum512(v[:])
	}
	return v
}

// firstHasher holds the reusable state of one call of First.
type firstHasher struct {
	h   hash.Hash
	buf [maxWriteBytes]byte
	sum [64]byte
}

var firstHasherPool = sync.Pool{New: func() any { return &firstHasher{h: sha512.New()} }}

// maxEmptyReads is how many consecutive reads may return no data before First gives up.
const maxEmptyReads = 100

// First returns v1, the SHA-512 of everything in r, and the number of bytes read. On an error other than
// io.EOF it returns that error unwrapped, and the number of bytes read so far. It retains none of the data,
// and is safe for concurrent use.
func First(r io.Reader) (v1 [64]byte, n int64, err error) {
	f := firstHasherPool.Get().(*firstHasher)
	used, empty := 0, 0
	for err == nil {
		var k int
		k, err = r.Read(f.buf[:])
		f.h.Write(f.buf[:k])
		n += int64(k)
		used = max(used, k)
		if k > 0 {
			empty = 0
		} else if empty++; empty >= maxEmptyReads && err == nil {
			err = io.ErrNoProgress
		}
	}
	f.h.Sum(f.sum[:0])
	if err == io.EOF {
		v1, err = f.sum, nil
	}
	// The data is often key material, so it must not stay in the pool.
	clear(f.buf[:used])
	f.h.Reset()
	firstHasherPool.Put(f)
	return v1, n, err
}
