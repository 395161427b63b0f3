package pairtest

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest/tier"
)

// A walk continues beyond minWalkSteps until it has checked enough, so that neither refusing every
// request nor excusing every lease passes.
const (
	minWalkSteps       = 80
	maxWalkSteps       = 1000
	minCheckedTurns    = 25
	minRefusedAsBehind = 3
)

// TestPrograms_behindSeeded checks that groups, schedules, programs and start times keep the promises of a
// healthy pair on a slow link, while the nodes stop, crash and catch up.
//
// Guarantee: groups, cron, delays.
func TestPrograms_behindSeeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 40)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkSlowLink); err != nil {
				t.Error(err)
			}
		})
	}
}

func walkSlowLink(p *virtualPair) {
	w := &slowWalk{groupWalk: groupWalk{virtualPair: p, kind: p.newGroup()}, programs: map[string]programChange{}}
	w.submit(p.x, w.kind+"a", smallBlob) // after a restart, a node without a group would wait for its peer's release
	p.setLink(pick(p.rng, 1, 2, 4)*slowRate, pick(p.rng, 1, 2, 4, 8, 64))
	for steps := 0; steps < minWalkSteps || w.checkedTurns < minCheckedTurns || w.refusedAsBehind < minRefusedAsBehind; steps++ {
		p.require(steps < maxWalkSteps, "%d steps have checked only %d leases and %d requests at a node that is behind", steps, w.checkedTurns, w.refusedAsBehind)
		w.step()
	}
	w.heal()
	w.checkSlots()
	p.setLink(0, 0)
	w.startDelayed()
	w.drain()
}

// slowWalk is a groupWalk on a slow link, which also changes a schedule, programs and start times. Both
// clocks show the same time, and sometimes jump to the next slot.
type slowWalk struct {
	groupWalk
	faultSteps int // since a node stopped or the network was cut

	schedule scheduleChange // the latest
	slots    []expectedSlot
	programs map[string]programChange // the latest, by NAME@VERSION
}

func (w *slowWalk) step() {
	w.sleep(time.Millisecond) // no two steps have the same time
	w.checkApart()
	w.recordSlot()
	n := pick(w.rng, w.nodes()...)
	if n.stop == nil {
		n = n.peer
	}
	if w.endFault(n) {
		return
	}
	key := w.kind + pick(w.rng, "a", "b", "c")
	switch step := w.rng.IntN(100); {
	case step < 14:
		w.submit(n, key, pick(w.rng, smallBlob, mediumBlob, largeBlob))
	case step < 17:
		o := w.newMember(key)
		o.RunAt = n.now().Add(pick(w.rng, startDelays[1:]...))
		w.submitBatch(n, pick(w.rng, smallBlob, largeBlob), o)
	case step < 30:
		w.lease(n)
	case step < 38:
		w.lease(w.liveNodes()...)
	case step < 46:
		w.work()
	case step < 66:
		w.report(n)
	case step < 71:
		w.reschedule(n)
	case step < 75:
		w.changeSchedule(n)
	case step < 78:
		w.changeProgram(n)
	case step < 81:
		w.jumpToNextSlot()
	case step < 85:
		w.delayFeed(n)
	case step < 88:
		w.sleep(time.Duration(w.rng.IntN(1500)) * time.Millisecond)
	case step < 98:
		w.fault(n)
	default:
		w.heal()
	}
	for _, n := range w.liveNodes() {
		w.checkPrograms(n)
	}
}

func (p *virtualPair) liveNodes() []*virtualNode {
	return slices.DeleteFunc(p.nodes(), func(n *virtualNode) bool { return n.stop == nil })
}

func (w *slowWalk) delayFeed(n *virtualNode) {
	n.delayFeed(time.Duration(500+w.rng.IntN(3000)) * time.Millisecond)
}

// work lets workers at all live nodes compete for jobs that have just become ready.
func (w *slowWalk) work() {
	w.submitUnlessWaiting(pick(w.rng, w.liveNodes()...))
	for range 4 {
		w.sleep(time.Duration(w.rng.IntN(100)) * time.Millisecond)
		if w.rng.IntN(2) == 0 {
			w.lease(pick(w.rng, w.liveNodes()...))
		}
		w.lease(w.liveNodes()...)
		w.report(pick(w.rng, w.liveNodes()...))
	}
}

// submitUnlessWaiting starts a new group at n, unless n has a job that is ready.
func (w *slowWalk) submitUnlessWaiting(n *virtualNode) {
	for _, t := range w.versionsAt(n) {
		if t.Phase == jobs.Ready {
			return
		}
	}
	w.submit(n, w.newGroup(), smallBlob)
}

// fault stops or restarts n, or cuts the network. Of two stopped nodes, both start together: otherwise
// the first would be alone with an old copy.
func (w *slowWalk) fault(n *virtualNode) {
	if w.rng.IntN(2) == 0 { // the fault meets a lease that is still on its way
		w.submitUnlessWaiting(n)
		n.delayFeed(500 * time.Millisecond)
		w.lease(n)
	}
	defer w.work()
	stop := pick(w.rng, w.shutDown, w.crash)
	switch step := w.rng.IntN(10); {
	case step < 5 && n.peer.stop != nil:
		stop(n)
		w.delayFeed(n.peer)
	case step < 8:
		stop(n)
		n.start()
	case step < 9:
		for _, n := range w.liveNodes() {
			stop(n)
		}
		n.start()
		n.peer.start()
	default:
		pick(w.rng, w.partition, n.blockPeer)()
		w.isCut = true
	}
}

// endFault sometimes starts the peer of n or ends a cut, and reports whether it did. The steps that follow
// a start run during the catch-up.
func (w *slowWalk) endFault(n *virtualNode) bool {
	if n.peer.stop != nil && !w.isCut {
		return false
	}
	w.faultSteps++
	if w.faultSteps < 4+w.rng.IntN(20) {
		return false
	}
	w.faultSteps = 0
	if w.isCut {
		w.heal()
	} else {
		n.peer.start()
		w.work()
	}
	return true
}

var startDelays = []time.Duration{0, 2 * time.Second, 50 * time.Second, 3 * time.Minute}

// reschedule moves the start of a delayed job that has not run.
func (w *slowWalk) reschedule(n *virtualNode) {
	tasks := w.versionsAt(n)
	delayed := slices.DeleteFunc(slices.Clone(w.members), func(m *groupMember) bool {
		return m.startedAfter > 0 || tasks[m.ID].Phase != jobs.Scheduled
	})
	if len(delayed) == 0 {
		return
	}
	m := pick(w.rng, delayed...)
	delay := pick(w.rng, startDelays...)
	at := n.now().Add(delay)
	out, err := single(n.tasks.Dispatcher.Reschedule(w.ctx, m.ID, at, jobs.AckDefault))
	w.logf("reschedule %s at %s by %v: %+v, %v", m.ID, n, delay, out.Durability, err)
	if err != nil {
		w.require(jobs.CodeOf(err) == jobs.CodeUnavailable || jobs.CodeOf(err) == jobs.CodeConflict, "unexpected error: %v", err)
		return
	}
	w.checkApart()
	isKept := out.Durability.Both && !m.mayRepeat
	if isKept || at.Before(m.notBefore) {
		m.notBefore = at.Truncate(time.Microsecond)
	}
}

// startDelayed makes all delayed jobs due.
func (w *slowWalk) startDelayed() {
	w.jumpClocks(slices.Max(startDelays))
}

func (w *slowWalk) jumpClocks(d time.Duration) {
	for _, n := range w.nodes() {
		n.setClock(time.Duration(n.clockOffset.Load()) + d)
	}
}

// programChange is the registration or removal of a version of a program.
type programChange struct {
	isRemoval bool
	isOnBoth  bool
	at        *virtualNode
	endedAt   time.Time
}

// changeProgram registers a new version at n, or removes one.
func (w *slowWalk) changeProgram(n *virtualNode) {
	all, err := n.tasks.Catalog.Programs(w.ctx)
	w.must(err)
	change := programChange{at: n, isRemoval: len(all) > 0 && w.rng.IntN(2) == 0}
	version := fmt.Sprint(len(w.programs) + 1)
	var d jobs.Durability
	if change.isRemoval {
		version = pick(w.rng, all...).Version
		_, d, err = n.tasks.Registrar.RemoveProgram(w.ctx, "app@"+version)
		w.logf("remove the program app@%s at %s: %+v, %v", version, n, d, err)
		if isStaleError(err) && n.pair.Behind() != nil {
			return
		}
	} else {
		d, err = n.addProgram("app", version)
	}
	w.must(err)
	change.isOnBoth = d.Both
	change.endedAt = time.Now()
	w.programs["app@"+version] = change
}

// checkPrograms checks that n answers workers only if it has the changes that were acknowledged as both,
// and those that its peer made before n started.
func (w *slowWalk) checkPrograms(n *virtualNode) {
	couldCatchUp := !w.isCut && n.peer.stop != nil && !n.peer.startedAt.After(n.startedAt)
	for _, kind := range slices.Sorted(maps.Keys(w.programs)) {
		change := w.programs[kind]
		isNamed, err := n.hasProgram(kind)
		if isStaleError(err) {
			return
		}
		w.must(err)
		mustKnow := change.isOnBoth || change.at == n || couldCatchUp && change.endedAt.Before(n.startedAt)
		w.require(!mustKnow || isNamed != change.isRemoval, "%s answers workers without the latest change to %s", n, kind)
	}
}

const walkSchedule = "minutely"

// scheduleChange is a change to the schedule of a slowWalk.
type scheduleChange struct {
	label    string // of its jobs; "" for a removal
	isOnBoth bool
	endedAt  time.Time // by the nodes' clocks
}

// expectedSlot is what a slot must give.
type expectedSlot struct {
	at        time.Time
	id        jobs.ID
	label     string // "" if the slot gives no job
	isCertain bool
}

func walkSpec(label string) cron.Spec {
	return cron.Spec{Cron: "* * * * *", Zone: "UTC", Kind: "tick", Label: label, CatchUp: time.Hour}
}

// changeSchedule gives the schedule a new label at n, or removes it.
func (w *slowWalk) changeSchedule(n *virtualNode) {
	var label string
	var d jobs.Durability
	var err error
	if w.rng.IntN(4) > 0 {
		w.blobs++
		label = fmt.Sprint("label", w.blobs)
		_, d, err = n.tasks.Cron.Set(w.ctx, "", walkSchedule, walkSpec(label))
	} else {
		if slot := &w.slots[len(w.slots)-1]; slot.label != "" && !w.hasFired(slot) { // a removal submits nothing
			slot.isCertain = false
		}
		d, err = n.tasks.Cron.Remove(w.ctx, "", walkSchedule)
	}
	w.logf("set the schedule to %q at %s: %+v, %v", label, n, d, err)
	isMissing := jobs.CodeOf(err) == jobs.CodeNotFound || isStaleError(err) // a node that is behind answers no 404
	if label == "" && isMissing {
		w.require(w.schedule.label == "" || !w.schedule.isOnBoth, "%s denies a schedule that both nodes have", n)
		return
	}
	w.must(err)
	w.schedule = scheduleChange{label: label, isOnBoth: d.Both, endedAt: n.now()}
}

// recordSlot adds the slot that is due, if it is new. It belongs to the schedule as it was then.
func (w *slowWalk) recordSlot() {
	now := w.x.now()
	if len(w.slots) > 0 && now.Sub(w.slots[len(w.slots)-1].at) < time.Minute {
		return
	}
	schedule := cron.Schedule{Name: walkSchedule, Spec: walkSpec("")}
	calendar, err := cron.Parse(schedule.Cron, schedule.Zone)
	w.must(err)
	slot := calendar.Next(now.Add(-time.Minute))
	isCertain := w.schedule.isOnBoth && w.schedule.endedAt.Before(slot.At)
	id := schedule.Job(w.x.cfg.Cluster, slot).ID
	w.logf("slot %s should give %q; certain: %v", slot.Local, w.schedule.label, isCertain)
	w.slots = append(w.slots, expectedSlot{at: slot.At, id: id, label: w.schedule.label, isCertain: isCertain})
}

func (w *slowWalk) hasFired(slot *expectedSlot) bool {
	return slices.ContainsFunc(w.liveNodes(), func(n *virtualNode) bool { return n.row(&programJob{id: slot.id}).Kind != "" })
}

// jumpToNextSlot moves both clocks to just before the next slot. Only the latest missed slot runs, so
// they stay while a slot is due.
func (w *slowWalk) jumpToNextSlot() {
	slot := &w.slots[len(w.slots)-1]
	isDue := slot.isCertain && slot.label != "" && !w.hasFired(slot)
	d := slot.at.Add(time.Minute).Sub(w.x.now()) - time.Duration(w.rng.IntN(500))*time.Millisecond
	if !isDue && d > 0 {
		w.jumpClocks(d)
	}
}

// checkSlots checks that each slot has given the job that it should, and that the latest change to the schedule holds.
func (w *slowWalk) checkSlots() {
	w.recordSlot()
	w.sleep(noticeTime)
	w.settle()
	for _, n := range w.nodes() {
		for _, slot := range w.slots {
			label := n.task(slot.id).Tags.Label
			w.require(!slot.isCertain || label == slot.label, "the slot of %s gave %q at %s, want %q", slot.at, label, n, slot.label)
		}
		status, err := n.tasks.Cron.Get(w.ctx, "", walkSchedule)
		w.require(err == nil || jobs.CodeOf(err) == jobs.CodeNotFound, "unexpected error: %v", err)
		w.require(!w.schedule.isOnBoth || status.Label == w.schedule.label, "the schedule is %q at %s, want %q", status.Label, n, w.schedule.label)
	}
}
