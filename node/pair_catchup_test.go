package node

import (
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// While an empty node copies the peer's rows, neither node reports that stopping is safe.
func TestStatus_notSafeToStopWhileAnEmptyNodeCatchesUp(t *testing.T) {
	d := newNodePair(t, false, nil)
	const batch = 1000
	many := int64(tier.Of(3, 20) * batch)
	for range many / batch {
		d.enqueue(d.a, batch, 1<<40, jobs.AckLocal)
	}
	inStep := func(s *testNode) (bool, string) {
		st, err := s.status.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return st.Peer.InStep, st.Peer.NotInStep
	}
	d.until("both in step", func() bool { // rows of the last second may still be replicated
		a, _ := inStep(d.a)
		b, _ := inStep(d.b)
		return a && b && d.b.store.Counts().Open == many
	})
	d.b.stop()
	d.until("a misses it", func() bool { ok, why := inStep(d.a); return !ok && strings.Contains(why, "node b") })
	d.b.cfg.DataDir = t.TempDir()
	d.b.start()
	for _, s := range []*testNode{d.a, d.b} {
		d.until(s.cfg.Name+" is in step", func() bool {
			ok, why := inStep(s)
			if n := d.b.store.Counts().Open; ok && n != many {
				t.Fatalf("%s says that the pair is in step with %d of %d jobs at b", s.cfg.Name, n, many)
			}
			if ok != (why == "") {
				t.Fatalf("in step %v, because %q", ok, why)
			}
			return ok
		})
	}
}
