//go:build !race

package node

import (
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest/tier"
)

// TestPrograms_cronSeeded checks that each slot gives one job, through crashes, takeovers and partitions,
// and that only a partition runs it twice. The clocks jump from slot to slot, one after the other.
//
// Guarantee: cron.
func TestPrograms_cronSeeded(t *testing.T) {
	for seed := 1; seed <= pairSeeds(tier.Of(1, 12)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, func(p *virtualPair) {
				w := cronWalk{virtualPair: p, kind: "tick", names: map[string]bool{}}
				spec := cron.Spec{Cron: "* * * * *", Zone: "UTC", Kind: w.kind, Input: []byte("{}"), Overlap: seed%4 == 0}
				_, _, err := p.x.tasks.Cron().Set(p.ctx, "", "minutely", spec)
				p.must(err)
				for range 2 {
					for _, i := range p.rng.Perm(len(slotFaults)) {
						w.slot(slotFaults[i])
					}
				}
			}); err != nil {
				t.Error(err)
			}
		})
	}
}

// slotFault is what happens to a pair around a slot.
type slotFault string

const (
	noFault          slotFault = "no fault"
	nodeIsDown       slotFault = "one node is down"
	bothAreDown      slotFault = "both nodes are down, and miss an earlier slot"
	crashBeforeWrite slotFault = "one node crashes in its next commit"
	restartAfterSlot slotFault = "one node restarts after the slot"
	nodesAreApart    slotFault = "a partition"
)

var slotFaults = []slotFault{noFault, nodeIsDown, bothAreDown, crashBeforeWrite, restartAfterSlot, nodesAreApart}

type cronWalk struct {
	*virtualPair
	kind   string
	offset time.Duration   // of both clocks
	names  map[string]bool // of the jobs that have run
}

func (w *cronWalk) slot(fault slotFault) {
	w.logf("%s", fault)
	n := pick(w.rng, w.nodes()...)
	now := time.Now().Add(w.offset)
	w.offset += now.Truncate(time.Minute).Add(time.Minute).Sub(now)
	switch fault {
	case nodeIsDown:
		n.crash()
	case bothAreDown:
		n.crash()
		n.peer.crash()
		w.offset += time.Minute
	case crashBeforeWrite:
		n.fuse.Store(beforeNextCommit)
	case nodesAreApart:
		w.partition()
	}
	n.setClock(w.offset)
	w.sleep(pick(w.rng, 0, 1500*time.Millisecond))
	n.peer.setClock(w.offset)
	w.sleep(1500 * time.Millisecond)
	switch fault {
	case bothAreDown:
		n.start()
		n.peer.start()
		w.settle()
	case crashBeforeWrite, restartAfterSlot:
		n.restart()
		w.settle()
	}
	w.sleep(1500 * time.Millisecond)

	w.runSlot(fault)
	if fault == nodeIsDown {
		n.start()
	}
	w.settle()
	w.sleep(1500 * time.Millisecond)
	for _, n := range w.nodes() {
		counts := n.store.Kind(w.kind)
		isEachSlotOneJob := counts.Completed == int64(len(w.names)) && counts.Queued+counts.Cancelled == 0
		w.require(isEachSlotOneJob, "%s has %+v after %d slots", n, counts, len(w.names))
		n.leaseAll(w.kind, time.Hour, 0)
	}
}

// runSlot leases at each node that is up, requires the current slot's job, and completes it.
func (w *cronWalk) runSlot(fault slotFault) {
	leases := map[*virtualNode]*jobs.TaskLease{}
	for _, n := range w.nodes() {
		if n.stop == nil {
			continue
		}
		l, err := n.tasks.Lease(w.ctx, jobs.LeaseQuery{Kind: w.kind, TTL: time.Hour, Wait: 10 * time.Millisecond})
		w.must(err)
		if l != nil {
			leases[n] = l
		}
	}
	want := 1
	if fault == nodesAreApart {
		want = 2
	}
	w.require(len(leases) == want, "the slot was leased %d times, want %d", len(leases), want)
	name := "cron minutely " + time.Now().Add(w.offset).UTC().Format("2006-01-02T15:04") + "+00:00 UTC"
	for n, l := range leases {
		w.require(l.Task.Name == name, "%s leased %q, want %q", n, l.Task.Name, name)
		w.must(n.succeed(*l))
	}
	w.names[name] = true
}
