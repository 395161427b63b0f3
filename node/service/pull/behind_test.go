package pull

import (
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// interruptedStore calls a function just before each HoldIDs.
type interruptedStore struct {
	StandInStore
	before func()
}

func (s interruptedStore) HoldIDs(ids []jobs.ID) (uint64, []jobs.ID) {
	s.before()
	return s.StandInStore.HoldIDs(ids)
}

// Node 0 finds the results of node 1 in its own copy. Before node 1 holds them, it catches up and delivers some itself.
func TestBegin_repeatsNoResultIfPeerCatchesUpDuringPull(t *testing.T) {
	p := newTestPair(t)
	p.complete(1, 5)
	p.replicate()

	isBehind := true
	catchUpAndDeliver := func() {
		isBehind = false
		if err := p.pull(1, 2, "").Settle(t.Context(), true); err != nil {
			t.Fatal(err)
		}
	}
	p.nodes[0].StandIn = p.stores[0].ResultQueue
	p.nodes[1].StandIn = interruptedStore{p.stores[1].ResultQueue, catchUpAndDeliver}
	p.nodes[0].IsBehind = func() bool { return false }
	p.nodes[1].IsBehind = func() bool { return isBehind }
	want := p.ids[2:]

	a := jobstest.Must(p.nodes[0].Begin(t.Context(), 10, ""))
	if got := idsOf(a.Results); !slices.Equal(got, want) {
		t.Errorf("got the results %v, want %v", got, want)
	}
}
