package pairtest

import (
	"fmt"
	"sync"
	"testing"

	"workmanager/jobs"
)

// Both nodes store the results of a key before the response reports durability "both". So a repeated
// request gets the same results after the first node has died, and concurrent requests agree.
func TestPull_repeatedKeyReturnsTheSameResults(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		fill := func() {
			for _, s := range p.nodes() {
				s.enqueueChains(40, 1, jobs.AckDefault) // completed on arrival
			}
		}
		for round := range 20 {
			fill()
			key := fmt.Sprint("at-once-", round)
			var got [2][]jobs.Result
			var both sync.WaitGroup
			for i, s := range p.nodes() {
				both.Go(func() {
					h, err := s.queue.HandOut(t.Context(), 50, key)
					if err != nil {
						t.Error(err)
						return
					}
					got[i] = h.Results
					h.Settle(true)
				})
			}
			both.Wait()
			if !sameResults(got[0], got[1]) || len(got[0]) == 0 {
				t.Errorf("%s: %d results at a, %d at b, want the same", key, len(got[0]), len(got[1]))
			}
		}

		p.await("no results left", func() bool { return len(a.consume(1000, ""))+len(b.consume(1000, "")) == 0 })
		fill()
		p.awaitSync()
		for i, victim := range p.nodes() {
			key := fmt.Sprint("dies-", i)
			h, err := victim.queue.HandOut(t.Context(), 30, key)
			if err != nil || len(h.Results) != 30 || !h.Durability.Both {
				t.Fatalf("HandOut(30) = %d, %+v, %v, want 30 that are on both disks", len(h.Results), h.Durability, err)
			}
			victim.crash()
			again, dur, err := victim.peer.queue.Consume(t.Context(), 30, key)
			if err != nil || !sameResults(h.Results, again) || dur.Both {
				t.Errorf("the key at the other node = %d, %+v, %v, want the same 30, local", len(again), dur, err)
			}
			h.Settle(false)
			victim.start()
			p.awaitSync()
		}
	})
}
