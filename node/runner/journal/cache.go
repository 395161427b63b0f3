package journal

import "os"

const (
	// A block begins a little before the requested bytes, since jobs end roughly in the order of their inputs.
	blockSize, blockLookbehind = 64 << 10, 16 << 10
	maxCachedBlocks            = 16
)

// blockCache saves most system calls when records or small outputs are read in nearly ascending order.
// It keeps one block of each of a few files, and is not safe for concurrent use.
type blockCache struct{ blocks map[blockKey]*block }

type blockKey struct {
	segment *Segment
	name    string
}

type block struct {
	offset int64
	data   []byte
}

// read returns size bytes of a segment's file, or nil. The bytes are valid until the next call.
func (c *blockCache) read(s *Segment, name string, offset, size int64) []byte {
	if offset < 0 || size < 0 || size > frameHeaderSize+maxPayloadSize || offset+size < 0 {
		return nil
	}
	key := blockKey{s, name}
	b := c.blocks[key]
	if b == nil {
		if c.blocks == nil || len(c.blocks) == maxCachedBlocks {
			c.blocks = map[blockKey]*block{}
		}
		b = new(block)
		c.blocks[key] = b
	}
	if !b.contains(offset, size) {
		b.load(s.path(name), offset, size)
	}
	if !b.contains(offset, size) {
		return nil
	}
	return b.data[offset-b.offset:][:size]
}

func (b *block) contains(offset, size int64) bool {
	return offset >= b.offset && offset+size <= b.offset+int64(len(b.data))
}

// load reads the block around a range. After an error the block lacks the range.
func (b *block) load(path string, offset, size int64) {
	b.offset, b.data = max(offset-blockLookbehind, 0), b.data[:0]
	f, err := os.Open(path)
	if err != nil {
		return
	}
	defer f.Close()
	if length := max(blockSize, blockLookbehind+size); int64(cap(b.data)) < length {
		b.data = make([]byte, 0, length)
	}
	n, _ := f.ReadAt(b.data[:cap(b.data)], b.offset) // a short read is normal: the file usually ends within the block
	b.data = b.data[:n]
}
