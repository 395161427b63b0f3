package web

import (
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
)

// A node lets its heap grow to a multiple of the live data, which makes small requests faster. That would
// also multiply the memory budget, so large requests collect garbage sooner.

const (
	// maxGarbage is the garbage at which a large request starts a collection, unless the live heap is larger.
	maxGarbage = 96 << 20
	// garbageCheckBytes is how much memory is reserved between two looks at the heap.
	garbageCheckBytes = 4 << 20
)

// garbageLimiter bounds the garbage of large requests. It is safe for concurrent use.
type garbageLimiter struct {
	reserved   atomic.Int64 // bytes since the last look
	collecting sync.Mutex   // held during a look and its collection
}

// beforeAllocating is called by a request that is about to allocate so many bytes.
func (g *garbageLimiter) beforeAllocating(bytes int64) {
	if g.reserved.Add(bytes) < garbageCheckBytes || !g.collecting.TryLock() {
		return
	}
	defer g.collecting.Unlock()
	g.reserved.Store(0)
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(heap)
	live, total := heap[0].Value.Uint64(), heap[1].Value.Uint64()
	if total > live+max(live, maxGarbage) {
		runtime.GC()
	}
}
