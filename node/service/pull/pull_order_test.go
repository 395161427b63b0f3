package pull

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
)

// testPair is two stores that replicate only on request.
type testPair struct {
	t      *testing.T
	clock  atomic.Int64 // milliseconds
	stores [2]*store.Store
	nodes  [2]Node
	peers  [2]fakePeer
	ids    []jobs.ID // the results, oldest first
}

func newTestPair(t *testing.T) *testPair {
	p := &testPair{t: t}
	now := func() time.Time { return time.UnixMilli(1.8e12 + p.clock.Load()) }
	names := []string{"a", "b"}
	for i, name := range names {
		s := jobstest.Must(store.Open(t.Context(), dbtest.Dir(t), store.Options{Node: name, Now: now}))
		t.Cleanup(func() { _ = s.Close() })
		if err := s.Replica.SetPeer(t.Context(), names[1-i], "", ""); err != nil {
			t.Fatal(err)
		}
		p.stores[i] = s
		p.peers[i] = fakePeer{Node: &p.nodes[1-i], name: names[1-i]}
		p.nodes[i] = Node{Store: s.ResultQueue, Peer: &p.peers[i], Now: now}
	}
	return p
}

func (p *testPair) complete(node, n int) {
	p.clock.Add(1000)
	batch := make([]jobs.Job, n)
	for i := range batch {
		k := len(p.ids)
		batch[i] = jobs.Job{ID: jobs.ID{1, byte(k >> 8), byte(k)}, V1: jobs.Value{1}, Iterations: 1}
		p.ids = append(p.ids, batch[i].ID)
	}
	jobstest.Must(p.stores[node].JobTable.Enqueue(p.t.Context(), batch))
}

func (p *testPair) replicate() {
	for i, to := range p.stores {
		rows := jobstest.Must(p.stores[1-i].Replica.Feed(p.t.Context(), jobs.FeedQuery{Me: to.Boot(), Rows: 10_000, Bytes: 8 << 20}))
		jobstest.Must(to.Replica.Receive(p.t.Context(), rows))
	}
}

// pull requires that a pull returns the oldest results.
func (p *testPair) pull(node, top int, key string) *Answer {
	p.t.Helper()
	a := jobstest.Must(p.nodes[node].Begin(p.t.Context(), top, key))
	want := p.ids[:min(top, len(p.ids))]
	if !slices.Equal(idsOf(a.Results), want) {
		p.t.Fatalf("the %d results of node %d are not the oldest %d", len(a.Results), node, len(want))
	}
	p.ids = p.ids[len(want):]
	return a
}

// Earlier pulls may be unfinished or unreplicated, unless the peers ignore rivals.
func TestBegin_returnsTheOldestResultsOfThePair(t *testing.T) {
	tier.Slow(t)
	for seed := range 9 {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			p, rng := newTestPair(t), rand.New(rand.NewPCG(uint64(seed), 0))
			ignoresRivals := seed%3 == 0
			p.peers[0].ignoresRivals, p.peers[1].ignoresRivals = ignoresRivals, ignoresRivals
			for range 15 {
				p.complete(rng.IntN(2), 1+rng.IntN(6))
			}
			p.replicate()
			for len(p.ids) > 0 {
				keys := []string{"", strconv.Itoa(len(p.ids))}
				a := p.pull(rng.IntN(2), 1+rng.IntN(9), keys[rng.IntN(2)])
				if ignoresRivals || rng.IntN(2) == 0 {
					if err := a.Settle(t.Context(), true); err != nil {
						t.Fatal(err)
					}
				}
				if ignoresRivals || rng.IntN(3) == 0 {
					p.replicate()
				}
			}
			p.pull(0, 5, "")
		})
	}
}

func TestBegin_keepsTheOrderAcrossPages(t *testing.T) {
	p := newTestPair(t)
	p.complete(1, pageSize+100)
	p.complete(0, 100)
	p.complete(1, 100)
	p.replicate()
	p.pull(1, 50, "")
	p.pull(0, pageSize+120, "")
}

func TestBegin_callsThePeerOnlyForItsResults(t *testing.T) {
	p := newTestPair(t)
	p.complete(0, 5)
	p.complete(1, 5)
	p.replicate()
	for want, top := range []int{3, 100} {
		p.pull(0, top, "")
		if got := p.peers[0].calls; got != want {
			t.Errorf("%d calls after a pull of %d, want %d", got, top, want)
		}
	}
}

// stalledStore calls stall before each hold.
type stalledStore struct {
	Store
	stall func()
}

func (s stalledStore) Hold(ctx context.Context, owner string, top int, others ...string) (store.Held, error) {
	s.stall()
	return s.Store.Hold(ctx, owner, top, others...)
}

func TestBegin_skipsResultsPulledWhileItsStoreStalls(t *testing.T) {
	for first, delay := range []time.Duration{0, store.HoldTTL} {
		p := newTestPair(t)
		p.complete(first, 5)
		p.complete(1, 5)
		p.replicate()
		other := p.nodes[0]
		p.nodes[0].Store = stalledStore{other.Store, func() {
			p.clock.Add(delay.Milliseconds())
			jobstest.Must(other.Begin(t.Context(), 5, ""))
		}}
		p.ids = p.ids[5:]
		p.pull(0, 5, "")
	}
}
