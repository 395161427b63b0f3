package admission

import (
	"runtime"
	"runtime/metrics"
	"sync"
)

// A node lets its heap grow to a multiple of the live data, which makes small requests faster. That would
// also multiply the memory budget, so large requests collect garbage sooner.

// maxGarbage is the garbage at which a large request starts a collection, unless the live heap is larger.
const maxGarbage = 96 << 20

// garbageLimiter bounds the garbage of large requests. It is safe for concurrent use.
type garbageLimiter struct {
	collecting sync.Mutex // held while the heap is checked and collected
}

// beforeAllocating is called with the size of a reservation. If that is large and the heap has too much garbage,
// beforeAllocating runs a collection. The request waits until the collection ends, because memory that is allocated
// during a collection counts as live.
func (g *garbageLimiter) beforeAllocating(bytes int64) {
	if bytes <= smallWorkBytes {
		return
	}
	g.collecting.Lock()
	defer g.collecting.Unlock()
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(heap)
	live, total := heap[0].Value.Uint64(), heap[1].Value.Uint64()
	if total > live+max(live, maxGarbage) {
		runtime.GC()
	}
}
