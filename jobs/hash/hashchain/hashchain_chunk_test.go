package hashchain

import (
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
)

// No kernel can be preempted, so a chunk must be short enough that the garbage collector need not
// wait long for a core. 65,536 steps would hold it up for 50 ms and more. Load only adds to a
// duration, so one chunk within the limit is proof.
func TestChunk_isShortEnoughForTheCollector(t *testing.T) {
	tier.Long(t)
	const limit = 10 * time.Millisecond
	e := NewExecutor[int](0)
	for i := range e.Lanes() {
		e.Add(Chain[int]{Tag: i, Iterations: 1 << 40, Value: Value([]byte{byte(i)}, 1)})
	}
	fastest := time.Hour
	for range 200 {
		begin := time.Now()
		e.Advance(Chunk)
		fastest = min(fastest, time.Since(begin))
	}
	t.Logf("the fastest chunk took %v", fastest)
	if fastest > limit {
		t.Errorf("the fastest chunk took %v, want at most %v", fastest, limit)
	}
}
