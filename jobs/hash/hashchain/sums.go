package hashchain

import (
	"bytes"
	"cmp"
	"crypto/sha512"
	"encoding/binary"
	"io"
	"slices"
	"sync"
)

// SumLanes is the largest number of messages that [Sums] hashes at once, one per SIMD lane.
const SumLanes = 8

// blockKernel is assembly code that hashes several messages at once.
type blockKernel struct {
	// run advances the first k.lanes SHA-512 states in st by n blocks each.
	run   func(st *[8][SumLanes]uint64, data *[SumLanes]*byte, n uint64)
	lanes int
	// minBusy is the fewest busy lanes at which the kernel is faster than crypto/sha512.
	minBusy int64
}

// initial is the initial SHA-512 state (FIPS 180-4, 5.3.5).
var initial = [8]uint64{
	0x6a09e667f3bcc908, 0xbb67ae8584caa73b, 0x3c6ef372fe94f82b, 0xa54ff53a5f1d36f1,
	0x510e527fade682d1, 0x9b05688c2b3e6c1f, 0x1f83d9abfb41bd6b, 0x5be0cd19137e2179,
}

// Message is an input of [Sums], and receives the result.
type Message struct {
	Data io.Reader // a *bytes.Buffer is hashed without a copy
	Size int64     // bytes to read from Data; if Data ends earlier, Err is io.ErrUnexpectedEOF

	Sum [64]byte // SHA-512
	Err error
}

var readBuffers = sync.Pool{New: func() any { return new([SumLanes][maxWriteBytes]byte) }}

// Sums hashes the messages, several at a time if the CPU has a vector kernel and the sizes are similar
// enough to keep the SIMD lanes busy.
func Sums(messages []*Message) {
	var fastest blockKernel
	if all := blockKernels(); len(all) > 0 {
		fastest = all[0]
	}
	fastest.sums(messages)
}

// sums implements Sums. The zero blockKernel uses only crypto/sha512.
func (k blockKernel) sums(messages []*Message) {
	bufs := readBuffers.Get().(*[SumLanes][maxWriteBytes]byte)
	defer readBuffers.Put(bufs)
	left := slices.SortedFunc(slices.Values(messages), func(a, b *Message) int { return cmp.Compare(b.Size, a.Size) })
	var total int64
	for _, m := range left {
		total += m.Size
	}
	for ; len(left) > 0 && (k.lanes == 0 || k.minBusy*left[0].Size > total); left = left[1:] {
		total -= left[0].Size
		left[0].sumScalar(bufs[0][:])
	}
	k.sumInLanes(left, bufs)
}

func (m *Message) sumScalar(buf []byte) {
	h := sha512.New()
	n, err := io.CopyBuffer(h, io.LimitReader(m.Data, m.Size), buf)
	if err == nil && n < m.Size {
		err = io.ErrUnexpectedEOF
	}
	m.Sum, m.Err = [64]byte(h.Sum(nil)), err
}

func (k blockKernel) sumInLanes(left []*Message, bufs *[SumLanes][maxWriteBytes]byte) {
	var st [8][SumLanes]uint64
	var data [SumLanes]*byte
	lanes := make([]stream, k.lanes)

	for {
		n, busy := maxWriteBytes, false
		for l := range lanes {
			s := &lanes[l]
			for !s.fill(bufs[l][:]) && len(left) > 0 {
				*s, left = newStream(left[0]), left[1:]
				for w, v := range initial {
					st[w][l] = v
				}
			}

			data[l] = &bufs[l][0] // an idle lane hashes stale bytes
			if len(s.piece) > 0 {
				data[l], n, busy = &s.piece[0], min(n, len(s.piece)), true
			}
		}
		if !busy {
			return
		}

		k.run(&st, &data, uint64(n/sha512.BlockSize))
		for l := range lanes {
			if s := &lanes[l]; len(s.piece) > 0 {
				s.piece = s.piece[n:]
				for w := range st { // the state after the last block is the hash
					binary.BigEndian.PutUint64(s.message.Sum[8*w:], st[w][l])
				}
			}
		}
	}
}

// stream is a message in a lane.
type stream struct {
	message *Message
	padded  io.Reader
	unread  int64  // bytes left in s.padded, which yields the rest of the message and its SHA-512 padding
	piece   []byte // whole blocks, read and not hashed yet
}

func newStream(m *Message) stream {
	const least = 1 + 16 // the shortest padding: the 0x80 byte and the 16-byte length
	padding := make([]byte, least+(-m.Size-least)&(sha512.BlockSize-1))
	padding[0] = 0x80
	binary.BigEndian.PutUint64(padding[len(padding)-8:], uint64(m.Size)*8)
	var piece []byte
	if b, ok := m.Data.(*bytes.Buffer); ok {
		piece = b.Next(int(min(m.Size, int64(b.Len()))) &^ (sha512.BlockSize - 1))
	}
	rest := m.Size - int64(len(piece))
	return stream{message: m, piece: piece, padded: io.MultiReader(io.LimitReader(m.Data, rest), bytes.NewReader(padding)), unread: rest + int64(len(padding))}
}

// fill reads the next piece if necessary, and reports whether there are blocks to hash.
func (s *stream) fill(buf []byte) bool {
	if len(s.piece) == 0 && s.unread > 0 {
		s.piece = buf[:min(int64(len(buf)), s.unread)]
		s.unread -= int64(len(s.piece))
		if _, err := io.ReadFull(s.padded, s.piece); err != nil {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			s.message.Err, s.piece, s.unread = err, nil, 0
		}
	}
	return len(s.piece) > 0
}
