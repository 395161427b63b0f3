package pairtest

import (
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// With these limits of the link, a copy takes seconds and many chunks. The tests watch it with
// jobstest.Eventually, which polls more often than await.
const (
	catchUpRate = 8 * slowRate
	catchUpRows = 250
)

// While an empty node copies the peer's rows, neither node reports that stopping is safe.
func TestStatus_notSafeToStopWhileAnEmptyNodeCatchesUp(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		const batch = 1000
		many := int64(tier.Repeats(3, 20) * batch)
		for range many / batch {
			a.enqueueChains(batch, 1<<40, jobs.AckLocal)
		}
		inStep := func(s *virtualNode) (bool, string) {
			st, err := s.status.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return st.Peer.InStep, st.Peer.NotInStep
		}
		p.await("both in step", func() bool { // rows of the last second may still be replicated
			atA, _ := inStep(a)
			atB, _ := inStep(b)
			return atA && atB && b.store.Counts().Open == many
		})
		b.shutDown()
		p.await("a misses it", func() bool { ok, why := inStep(a); return !ok && strings.Contains(why, "node b") })
		p.setLink(catchUpRate, catchUpRows)
		b.replaceDisk()
		for _, s := range p.nodes() {
			jobstest.Eventually(t, s.cfg.Name+" is in step", func() bool {
				ok, why := inStep(s)
				if n := b.store.Counts().Open; ok && n != many {
					t.Fatalf("%s says that the pair is in step with %d of %d jobs at b", s.cfg.Name, n, many)
				}
				if ok != (why == "") {
					t.Fatalf("in step %v, because %q", ok, why)
				}
				return ok
			})
		}
	})
}

func TestReadyz_syncFailsUntilAnEmptyNodeHasEveryJob(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		const many = 2000
		a.enqueueChains(many/2, 1<<40, jobs.AckLocal)
		a.enqueueChains(many/2, 1<<40, jobs.AckLocal)
		get := func(target string) int {
			_, res := b.requestJSON("GET", target, "")
			return res.StatusCode
		}
		b.shutDown()
		a.shutDown()
		p.setLink(catchUpRate, catchUpRows)
		b.replaceDisk()
		if plain, sync := get("/readyz"), get("/readyz?sync=true"); plain != 200 || sync != 503 {
			t.Fatalf("before the peer has started: %d, and %d with sync; want 200 and 503", plain, sync)
		}
		a.start()
		jobstest.Eventually(t, "b has caught up", func() bool { return get("/readyz?sync=true") == 200 })
		if n := b.store.Counts().Open; n != many {
			t.Errorf("b is ready with %d of %d jobs", n, many)
		}
		a.shutDown()
		p.await("b misses its peer", func() bool { return get("/readyz?sync=true") == 503 })
	})
}
