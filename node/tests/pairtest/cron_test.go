package pairtest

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
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 12)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkSlots); err != nil {
				t.Error(err)
			}
		})
	}
}

// walkSlots runs one slot with each fault, in random order.
func walkSlots(p *virtualPair) {
	w := cronWalk{virtualPair: p}
	w.spec = cron.Spec{Cron: "* * * * *", Zone: "UTC", Kind: "tick", Overlap: p.rng.IntN(4) == 0}
	w.edit(p.x)
	for _, i := range p.rng.Perm(len(slotFaults)) {
		w.slot(slotFaults[i])
	}
}

// slotFault is what happens to a pair around a slot.
type slotFault string

const (
	noFault          slotFault = "no fault"
	nodeIsDown       slotFault = "one node is down"
	bothAreDown      slotFault = "both nodes are down, and miss an earlier slot"
	crashBeforeWrite slotFault = "one node crashes in its next commit"
	restartAfterSlot slotFault = "one node restarts before the job runs"
	crashDuringRun   slotFault = "one node crashes while the job runs"
	diskLostAfterRun slotFault = "one node loses its disk after the job has run"
	apartBeforeRun   slotFault = "a partition that ends before the job runs"
	editedApart      slotFault = "a partition with an edit, which ends before the job runs"
	apartOneRuns     slotFault = "a partition in which one node has a worker"
	apartBothRun     slotFault = "a partition in which both nodes have a worker"
)

var slotFaults = []slotFault{
	noFault, nodeIsDown, bothAreDown, crashBeforeWrite, restartAfterSlot, crashDuringRun, diskLostAfterRun,
	apartBeforeRun, editedApart, apartOneRuns, apartBothRun,
}

type cronWalk struct {
	*virtualPair
	spec   cron.Spec
	offset time.Duration // of both clocks
	slots  int64         // that have run
}

// edit sets the schedule at n, with a new input.
func (w *cronWalk) edit(n *virtualNode) {
	w.spec.Input = fmt.Append(nil, w.rng.Int())
	_, _, err := n.tasks.Cron.Set(w.ctx, "", "minutely", w.spec)
	w.must(err)
}

// slot runs the next slot, ends the fault, and checks that both nodes have one completed job per slot, and no other.
func (w *cronWalk) slot(fault slotFault) {
	w.logf("%s", fault)
	n := pick(w.rng, w.nodes()...)
	name := w.fire(n, fault)
	w.run(n, fault, name)
	w.slots++
	if fault == diskLostAfterRun {
		w.sleep(time.Second) // replicates the result
		n.replaceDisk()
	}
	if n.stop == nil {
		n.start()
	}
	w.settle()
	w.sleep(1500 * time.Millisecond)
	for _, n := range w.nodes() {
		counts := n.store.Kind(w.spec.Kind)
		isEachSlotOneJob := counts.Completed == w.slots && counts.Queued+counts.Cancelled+counts.Failed == 0
		w.require(isEachSlotOneJob, "%s has %+v after %d slots", n, counts, w.slots)
		n.leaseAll(w.spec.Kind, time.Hour, 0)
	}
}

// fire moves the clocks to the next slot, and returns the name of its job.
func (w *cronWalk) fire(n *virtualNode, fault slotFault) (name string) {
	switch fault {
	case nodeIsDown:
		n.crash()
	case bothAreDown:
		n.crash()
		n.peer.crash()
		w.offset += time.Minute
	case crashBeforeWrite:
		n.fuse.Store(beforeNextCommit)
	case editedApart:
		w.partition()
		w.edit(n)
	case apartBeforeRun, apartOneRuns, apartBothRun:
		w.partition()
	}
	slot := time.Now().Add(w.offset).Truncate(time.Minute).Add(time.Minute)
	w.offset = time.Until(slot)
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
	case apartBeforeRun, editedApart:
		w.settle()
	}
	w.sleep(1500 * time.Millisecond)
	return "cron minutely " + slot.UTC().Format("2006-01-02T15:04") + "+00:00 UTC"
}

// run leases the slot's job and completes it. The peer may lease it too only in a partition.
func (w *cronWalk) run(n *virtualNode, fault slotFault, name string) {
	if fault == nodeIsDown {
		n = n.peer
	}
	l := w.lease(n, name)
	switch fault {
	case nodeIsDown, apartOneRuns:
	case apartBothRun:
		w.must(n.peer.succeed(w.lease(n.peer, name)))
	case crashDuringRun:
		w.sleep(100 * time.Millisecond) // replicates the lease
		n.crash()
		w.sleep(3 * time.Second)
		n = n.peer
		n.leaseAll(w.spec.Kind, time.Hour, 0)
	default:
		n.peer.leaseAll(w.spec.Kind, time.Hour, 0)
	}
	w.must(n.succeed(l))
}

// lease requires that n has the named job ready, and no other.
func (w *cronWalk) lease(n *virtualNode, name string) jobs.TaskLease {
	l := n.leaseAll(w.spec.Kind, time.Hour, 1)[0]
	w.require(l.Task.Name == name, "%s leased %q, want %q", n, l.Task.Name, name)
	return l
}
