package node

import (
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// While an empty node copies the peer's rows, neither node reports that stopping is safe.
func TestStatus_notSafeToStopWhileAnEmptyNodeCatchesUp(t *testing.T) {
	t.Parallel()
	d := newLoopbackPair(t, false, nil)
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

func TestReadyz_syncFailsUntilAnEmptyNodeHasEveryJob(t *testing.T) {
	t.Parallel()
	d := newLoopbackPair(t, false, nil)
	const many = 2000
	d.enqueue(d.a, many/2, 1<<40, jobs.AckLocal)
	d.enqueue(d.a, many/2, 1<<40, jobs.AckLocal)
	get := func(target string) int {
		_, code := d.http(d.b, "GET", target, "", "")
		return code
	}
	d.b.stop()
	d.a.stop()
	d.b.cfg.DataDir = t.TempDir()
	d.b.start()
	if plain, sync := get("/readyz"), get("/readyz?sync=true"); plain != 200 || sync != 503 {
		t.Fatalf("before the peer has started: %d, and %d with sync; want 200 and 503", plain, sync)
	}
	d.a.start()
	d.until("b has caught up", func() bool { return get("/readyz?sync=true") == 200 })
	if n := d.b.store.Counts().Open; n != many {
		t.Errorf("b is ready with %d of %d jobs", n, many)
	}
	d.a.stop()
	d.until("b misses its peer", func() bool { return get("/readyz?sync=true") == 503 })
}
