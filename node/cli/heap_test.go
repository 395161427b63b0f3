package cli

import "testing"

// A fixed memory limit would make the collector run without pause once the live heap exceeds it.
func TestGCPercent_leavesRoomAtEveryHeapSize(t *testing.T) {
	for live := uint64(1 << 20); live < 1<<36; live *= 2 {
		room := live * uint64(gcPercent(live)) / 100
		if room < live/2 || room > max(heapHeadroom, live/2) {
			t.Errorf("with %d MiB live, the heap may grow by %d MiB", live>>20, room>>20)
		}
	}
}
