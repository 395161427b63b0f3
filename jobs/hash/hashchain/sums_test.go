package hashchain

import (
	"bytes"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
)

// FuzzSums compares every kernel with crypto/sha512, with read errors in some lanes.
func FuzzSums(f *testing.F) {
	for seed := range uint64(300) {
		f.Add(seed)
	}
	noise := make([]byte, 4*maxWriteBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // never fails
	kernels := append(blockKernels(), blockKernel{})
	f.Fuzz(func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		var got []*Message
		var want []Message
		for range r.IntN(3 * SumLanes) {
			data := noise[r.IntN(maxWriteBytes):][:max(r.IntN(3)*maxWriteBytes+r.IntN(600)-300, 0)]
			m, w := &Message{Data: iotest.HalfReader(bytes.NewReader(data)), Size: int64(len(data))}, Message{Sum: sha512.Sum512(data)}
			if r.IntN(2) == 0 {
				m.Data = bytes.NewBuffer(data)
			}
			switch r.IntN(10) {
			case 0:
				m.Size, w.Err = m.Size+1+r.Int64N(maxWriteBytes), io.ErrUnexpectedEOF
			case 1:
				m.Data, m.Size, w.Err = io.MultiReader(m.Data, iotest.ErrReader(io.ErrClosedPipe)), m.Size+1, io.ErrClosedPipe
			case 2:
				m.Size /= 2
				w.Sum = sha512.Sum512(data[:m.Size])
			}
			got, want = append(got, m), append(want, w)
		}
		kernel := kernels[r.IntN(len(kernels))]
		kernel.sums(got)
		for i, m := range got {
			if w := want[i]; !errors.Is(m.Err, w.Err) || w.Err == nil && m.Sum != w.Sum {
				t.Errorf("%d lanes, message %d, %d bytes: %x, %v; want %x, %v", kernel.lanes, i, m.Size, m.Sum[:8], m.Err, w.Sum[:8], w.Err)
			}
		}
	})
}

// BenchmarkSums hashes messages of 1 MiB; one alone is crypto/sha512.
func BenchmarkSums(b *testing.B) {
	data := make([]byte, 1<<20)
	for _, n := range []int{1, 2, 3, 5, 8} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			b.SetBytes(int64(n * len(data)))
			for b.Loop() {
				messages := make([]*Message, n)
				for i := range messages {
					messages[i] = &Message{Data: bytes.NewBuffer(data), Size: int64(len(data))}
				}
				Sums(messages)
			}
		})
	}
}
