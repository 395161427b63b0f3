package blobstore_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"testing"

	"workmanager/jobs/blobstore"
)

// BenchmarkReceive uploads distinct blobs concurrently to the temporary directory's disk.
// Other load on the machine can change the result severalfold.
func BenchmarkReceive(b *testing.B) {
	for _, size := range []int{64 << 10, 1 << 20, 16 << 20} {
		for _, clients := range []int{1, 8} {
			b.Run(fmt.Sprintf("%dKiB/%d_clients", size>>10, clients), func(b *testing.B) {
				f := open(b, b.TempDir(), blobstore.Options{Named: newRows().named, MaxBytes: 1 << 40})
				var next atomic.Int64
				b.SetBytes(int64(size))
				b.ResetTimer()
				concurrently(clients, func(int) {
					data := make([]byte, size)
					for i := next.Add(1); i <= int64(b.N); i = next.Add(1) {
						binary.LittleEndian.PutUint64(data, uint64(i))
						h, err := f.Receive(b.Context(), bytes.NewReader(data), int64(size))
						if err != nil {
							b.Error(err)
							return
						}
						h.Named()
						h.Release()
					}
				})
			})
		}
	}
}
