package pull

import (
	"context"
	"errors"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	peersync "workmanager/sync"
)

// fakePeer answers immediately. If behind is set, it has not read this node's feed.
type fakePeer struct {
	*Node
	behind        bool
	name          string
	ignoresRivals bool
	calls         int
}

func (o *fakePeer) HoldingPeer() string { return o.name }

func (o *fakePeer) Unsynced() string    { return "" }
func (o *fakePeer) Connected() bool     { return true }
func (o *fakePeer) MayTakeOver() string { return "" }
func (o *fakePeer) First() bool         { return true }
func (o *fakePeer) Pull(ctx context.Context, c peersync.PullCall) (peersync.PullReply, error) {
	o.calls++
	if o.ignoresRivals {
		c.Rivals = nil
	}
	return o.Serve(ctx, c)
}
func (o *fakePeer) HasRow(context.Context, jobs.ID, jobs.LSeq) jobs.Durability {
	return jobs.Durability{Both: !o.behind}
}
func (o *fakePeer) ReadTo(context.Context, jobs.LSeq) bool { return true }

// A result must not be delivered twice if the peer's hold expires before the mark replicates.
func TestSettle_marksResultsAtLaggingPeer(t *testing.T) {
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	open := func(name, peer string) *store.Store {
		s, err := store.Open(t.Context(), dbtest.Dir(t), store.Options{Node: name, Now: func() time.Time { return now }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
		if err := s.Replica.SetPeer(t.Context(), peer, "", ""); err != nil {
			t.Fatal(err)
		}
		return s
	}
	here, there := open("a", "b"), open("b", "a")
	batch := make([]jobs.Job, 3)
	for i := range batch {
		batch[i] = jobs.Job{ID: jobs.ID{15: byte(i + 1)}, V1: jobs.Value{byte(i + 1)}, Iterations: 1}
	}
	if _, err := there.JobTable.Enqueue(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	rows, err := there.Replica.Feed(t.Context(), jobs.FeedQuery{Me: here.Boot(), Rows: 100, Bytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := here.Replica.Receive(t.Context(), rows); err != nil {
		t.Fatal(err)
	}

	n := Node{Store: here.ResultQueue, Peer: &fakePeer{Node: &Node{Store: there.ResultQueue}, behind: true}}
	a, err := n.Begin(t.Context(), 10, "")
	if err != nil || len(a.Results) != 3 {
		t.Fatalf("Begin() = %d results, %v, want the 3 of the other node", len(a.Results), err)
	}
	if err := a.Settle(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	now = now.Add(2 * store.HoldTTL)
	if again, err := there.ResultQueue.Hold(t.Context(), "", 10); err != nil || len(again.Results) != 0 {
		t.Errorf("the peer offers %d results that were already delivered, %v", len(again.Results), err)
	}
}

// slowPeer is an empty store, and a peer with unlimited results.
type slowPeer struct {
	Store
	fakePeer
	took time.Duration // per call
	now  time.Time
}

func (f *slowPeer) Hold(context.Context, string, int, ...string) (store.Held, error) {
	return store.Held{}, nil
}

func (f *slowPeer) Pull(_ context.Context, c peersync.PullCall) (peersync.PullReply, error) {
	f.now = f.now.Add(f.took)
	return peersync.PullReply{Results: make([]jobs.Result, c.Top)}, nil
}

func TestBegin_stopsFetchingFromSlowPeer(t *testing.T) {
	for took, want := range map[time.Duration]int{time.Millisecond: 100_000, 300 * time.Millisecond: 4000} {
		f := &slowPeer{took: took}
		n := Node{Store: f, Peer: f, Now: func() time.Time { return f.now }}
		a, err := n.Begin(t.Context(), 100_000, "")
		if err != nil || len(a.Results) != want || !a.Durability.Both {
			t.Errorf("with calls of %v: %d results, %+v, %v, want %d in both", took, len(a.Results), a.Durability, err, want)
		}
	}
}

type failingPeer struct{ fakePeer }

func (failingPeer) Pull(context.Context, peersync.PullCall) (peersync.PullReply, error) {
	return peersync.PullReply{}, errors.New("500")
}

func TestBegin_returnsLocalResultsIfPeerFails(t *testing.T) {
	s, err := store.Open(t.Context(), dbtest.Dir(t), store.Options{Node: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	batch := make([]jobs.Job, 5)
	for i := range batch {
		batch[i] = jobs.Job{ID: jobs.ID{15: byte(i + 1)}, V1: jobs.Value{byte(i + 1)}, Iterations: 1}
	}
	if _, err := s.JobTable.Enqueue(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	n := Node{Store: s.ResultQueue, Peer: &failingPeer{}}
	for _, c := range []struct {
		key       string
		top, want int
		both      bool
	}{{"", 2, 2, true}, {"k", 1, 1, false}, {"", 10, 2, false}, {"", 10, 0, false}} {
		a, err := n.Begin(t.Context(), c.top, c.key)
		if err != nil {
			t.Fatal(err)
		}
		if err := a.Settle(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		if len(a.Results) != c.want || a.Durability.Both != c.both {
			t.Errorf("Begin(%d, %q) = %d, %+v, want %d, both %v", c.top, c.key, len(a.Results), a.Durability, c.want, c.both)
		}
	}
}
