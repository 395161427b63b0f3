package cli

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

const (
	// heapHeadroom is how much garbage a run may accumulate. The live heap is usually a few MB, and with
	// thousands of short programs the default percentage would spend a quarter of the time collecting.
	heapHeadroom = 32 << 20
	// The live heap is large with many slots, or with the journal of a large run.
	minGCPercent, maxGCPercent = 50, 400
)

// gcPercent returns the GOGC that leaves about heapHeadroom for garbage.
func gcPercent(liveBytes uint64) int {
	return int(min(max(100*heapHeadroom/max(liveBytes, 1), minGCPercent), maxGCPercent))
}

// tuneGC adjusts GOGC now, and after every collection for the rest of the process's life.
var tuneGC = sync.OnceFunc(func() { adjustGC(struct{}{}) })

func adjustGC(struct{}) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(gcPercent(live[0].Value.Uint64() + live[1].Value.Uint64()))
	runtime.AddCleanup(new(*byte), adjustGC, struct{}{}) // a pointer, because tiny objects may never be freed
}
