package hashlease_test

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
)

// TestStall_tells_less_and_less: the only worker gets a job again and again and
// makes no progress. Each time is counted, and ever fewer are logged; the first
// stall of a job always is.
func TestStall_tells_less_and_less(t *testing.T) {
	c := newChain(t, 0)
	c.WorkerJoined("only")
	now, want := epoch, map[int]hashlease.Stalls{1: {1, 1}, 2: {1, 1}, 3: {1, 0}, 4: {1, 1}, 8: {1, 1}, 10: {2, 1}}
	for n := 1; n <= 16; n++ {
		if n == 10 {
			c.Add(job(2, 1, 0, 1000))
		}
		if got := c.Grant(now, "only", jobs.Capacity{Jobs: 2, Iterations: 1 << 60}, time.Hour); len(got) != 1+min(n/10, 1) {
			t.Fatalf("round %d: %d leases", n, len(got))
		}
		now = now.Add(time.Minute)
		by := c.Stall(now)
		w, told := want[n]
		if told && by["only"] != w {
			t.Errorf("round %d: %+v, want %+v", n, by["only"], w)
		}
		if !told && n < 10 && by["only"] != (hashlease.Stalls{Jobs: 1}) {
			t.Errorf("round %d: %+v, want one and no news", n, by["only"])
		}
	}
	if ids := c.LeasedIDs(); slices.Contains(ids, c.j.ID) {
		t.Error("a lease stands")
	}
}
