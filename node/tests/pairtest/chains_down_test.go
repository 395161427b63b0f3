package pairtest

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	peersync "workmanager/sync"
)

// A node works while the peer is down, and after the peer returns.
func TestPair_worksWhileThePeerIsDown(t *testing.T) {
	t.Parallel()
	eachGossip(t, func(t *testing.T, mute bool) {
		runGossipingPair(t, muteIf(mute), func(t *testing.T, p *virtualPair, a, b *virtualNode) {
			theirs := b.enqueueChains(30, 1<<40, jobs.AckDefault)
			keyed, _ := b.enqueueWithKey("away", 5000, "data")
			b.enqueueChains(2, 1000, jobs.AckDefault)
			for _, id := range theirs {
				p.await("the peer's jobs here", func() bool { return a.hasRow(id, jobs.Open) })
			}
			p.await("all of the peer's rows here", func() bool { return a.pair.Peer().Behind == 0 && b.pair.Peer().UnderReplicated == 0 })
			b.crash()
			killed := time.Now()
			p.await("the peer is down", func() bool { return strings.HasPrefix(a.pair.Unsynced(), "peer_down") })

			before, err := a.store.Counts(), error(nil)
			_, err = a.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(t, 5, 0)}, jobs.AckBoth)
			if jobs.CodeOf(err) != jobs.CodeUnavailable {
				t.Errorf("Enqueue(ack=both) without the peer: %v, want unavailable", err)
			}
			_, res := a.requestJSON("PUT", "/enqueue?iterations=5&ack=both", "data")
			if res.StatusCode != http.StatusServiceUnavailable || res.Header.Get("Retry-After") == "" || res.Header.Get("Workmanager-Durability") != "" {
				t.Errorf("PUT /enqueue?ack=both without the peer: %d, Retry-After %q, durability %q, want 503, some, none",
					res.StatusCode, res.Header.Get("Retry-After"), res.Header.Get("Workmanager-Durability"))
			}
			if _, err := a.queue.Cancel(t.Context(), theirs[:1], false, jobs.AckBoth); jobs.CodeOf(err) != jobs.CodeUnavailable {
				t.Errorf("Cancel(ack=both) without the peer: %v, want unavailable", err)
			}
			if after := a.store.Counts(); after != before {
				t.Errorf("something was written: %+v, before %+v", after, before)
			}
			_, res = a.requestJSON("PUT", "/enqueue?iterations=1", "data")
			if res.StatusCode/100 != 2 || res.Header.Get("Workmanager-Durability") != "local" || !strings.HasPrefix(res.Header.Get("Workmanager-Durability-Reason"), "peer_down") {
				t.Errorf("PUT /enqueue without the peer: %d, %q, %q, want 2xx, local, peer_down", res.StatusCode,
					res.Header.Get("Workmanager-Durability"), res.Header.Get("Workmanager-Durability-Reason"))
			}
			again, res := a.enqueueWithKey("away", 5000, "data")
			if res.StatusCode/100 != 2 || again != keyed || res.Header.Get("Workmanager-Durability") == "both" {
				t.Errorf("a key of the dead node: %d, %v, %q, want %v, local", res.StatusCode, again, res.Header.Get("Workmanager-Durability"), keyed)
			}

			p.await("the peer is gone", func() bool { return a.pair.MayTakeOver() == "b" })
			if took := time.Since(killed); took > 20*time.Second {
				t.Errorf("gone after %v", took)
			}
			taken := a.mustLeaseChains("w", 3)
			if len(taken) == 0 {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if taken, err = a.queue.Lease(ctx, jobs.Worker{Name: "w", Cores: 1}, jobs.Capacity{Jobs: 3, Iterations: 1 << 60, Wait: 10 * time.Second}); err != nil || len(taken) == 0 {
					t.Fatalf("Lease of a dead peer's jobs = %d, %v", len(taken), err)
				}
			}
			moved := 0
			for _, id := range theirs {
				if a.viewOf(id).Home == "a" {
					moved++
				}
			}
			if most := len(taken) + 4; moved < len(taken) || moved > most { // four long jobs wait for each core
				t.Errorf("%d jobs moved for %d leases, want at most %d", moved, len(taken), most)
			}
			if _, err := a.queue.Job(t.Context(), jobstest.Fresh(t, 5, 0).ID, 0); jobs.CodeOf(err) != jobs.CodeUnavailable {
				t.Errorf("a job that may be on the dead peer only: %v, want unavailable", err)
			}

			b.start()
			p.awaitSync()
			p.await("the catch-up barrier lifted", b.pair.MayLease)
			for _, l := range taken {
				p.await("the job moved at its old home", func() bool { return b.viewOf(l.ID).Home == "a" })
			}
			seen := map[jobs.ID]bool{}
			for _, l := range taken {
				seen[l.ID] = true
			}
			for _, l := range b.mustLeaseChains("w", 1000) {
				if seen[l.ID] {
					t.Errorf("job %s is leased at both", l.ID)
				}
			}
		})
	})
}

// A busy node takes over some of a dead peer's jobs too, but no more than a few for each core of
// the workers.
func TestPair_busyNodeTakesOverFewJobs(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		theirs := b.enqueueChains(30, 1<<40, jobs.AckDefault)
		p.await("all of the peer's rows here", func() bool {
			for _, id := range theirs {
				if !a.hasRow(id, jobs.Open) {
					return false
				}
			}
			return true
		})
		b.crash()
		p.await("the peer is gone", func() bool { return a.pair.MayTakeOver() == "b" })
		a.enqueueChains(50, 1<<40, jobs.AckLocal)
		if l := a.mustLeaseChains("w", 1); len(l) != 1 {
			t.Fatalf("%d leases", len(l))
		}
		moved, leased := func() (n int) {
			for _, id := range theirs {
				if a.viewOf(id).Home == "a" {
					n++
				}
			}
			return n
		}, 0
		p.await("some of the dead peer's jobs wait here", func() bool { return moved() == 4 })
		p.await("others come in their place", func() bool {
			for _, l := range a.mustLeaseChains("w", 1) {
				if slices.Contains(theirs, l.ID) {
					leased++
				}
			}
			if n := moved(); n > leased+4 {
				t.Fatalf("%d jobs moved for one core, and %d of them are leased", n, leased)
			}
			return leased >= 6
		})
	})
}

// A starting node grants no lease before reading the peer's jobs, and waits at most two seconds for
// an absent peer.
func TestPair_startingNodeReadsThePeerBeforeLeasing(t *testing.T) {
	tier.Long(t)
	eachGossip(t, func(t *testing.T, mute bool) {
		runGossipingPair(t, muteIf(mute), func(t *testing.T, p *virtualPair, a, b *virtualNode) {
			ids := b.enqueueChains(5, 1000, jobs.AckDefault)
			for _, id := range ids {
				p.await("the job at the other node", func() bool { return a.hasRow(id, jobs.Open) })
			}
			b.crash()
			p.await("the peer is gone", func() bool { return a.pair.MayTakeOver() == "b" })
			done := a.completeChains(5)
			if len(done) != 5 {
				t.Fatalf("%d completed", len(done))
			}
			p.setRoundTrip(50 * time.Millisecond) // or b would read its peer in no time
			b.start()
			for ; !b.pair.MayLease(); p.sleep(time.Millisecond) { // no job is leased while its end may be unknown here
				if l := b.mustLeaseChains("w", 10); len(l) != 0 && !b.pair.MayLease() {
					t.Fatalf("%d leases behind the barrier", len(l))
				}
			}
			if !b.pair.Peer().Complete && b.pair.Peer().Session != peersync.SessionDown {
				t.Error("the barrier is lifted, the peer is there and not read")
			}
			if b.pair.Peer().Complete {
				if l := b.mustLeaseChains("w", 10); len(l) != 0 {
					t.Errorf("%d leases of jobs that the peer has completed", len(l))
				}
			}
			p.awaitSync()

			a.shutDown()
			b.shutDown()
			began := time.Now()
			b.start()
			if b.pair.MayLease() && time.Since(began) < 2*time.Second {
				t.Error("leases at once, with a peer that may be there")
			}
			b.enqueueChains(1, 1<<40, jobs.AckLocal)
			if l := b.mustLeaseChains("w", 1); len(l) != 0 && time.Since(began) < 2*time.Second {
				t.Error("a lease behind the barrier")
			}
			if _, err := b.queue.Job(t.Context(), jobstest.Fresh(t, 5, 0).ID, 0); jobs.CodeOf(err) != jobs.CodeUnavailable {
				t.Errorf("an unknown job at a node that has not read its peer's: %v, want unavailable", err)
			}
			out, res := b.requestJSON("GET", "/v1/jobs/"+jobstest.Fresh(t, 5, 0).ID.String(), "")
			if res.StatusCode != http.StatusServiceUnavailable || res.Header.Get("Retry-After") == "" {
				t.Errorf("GET of it: %d, %v, want 503 and Retry-After", res.StatusCode, out)
			}
			jobstest.Eventually(t, "leases without the peer", func() bool { return len(b.mustLeaseChains("w", 1)) == 1 })
			if took := time.Since(began); took < 1900*time.Millisecond {
				t.Errorf("a lease after %v, want none before 2 s", took)
			}
		})
	})
}
