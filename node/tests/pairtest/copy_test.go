package pairtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	peersync "workmanager/sync"
)

// In these tests x is the survivor, and y is replaced or restored. The virtual time starts at midnight.

// Guarantee: lost-disks, cron.
func TestCopy(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runOnNewPairs(t, []scenario{
		{name: "a replacement stays behind while its peer catches up", run: replacementStaysBehind},
		{name: "the healthy node restarts after a restore", run: healthyNodeRestartsAfterRestore},
		{name: "a completed slot does not run again", run: completedSlotDoesNotRunAgain},
		{name: "a slot whose output is not copied does not run again", run: parkedSlotDoesNotRunAgain},
		{name: "a waiting slot fires after the copy", run: waitingSlotFiresAfterCopy},
		{name: "a waiting slot keeps its version through a restart", run: waitingSlotKeepsVersion},
		{name: "without the peer only later slots fire", run: onlyLaterSlotsFireWithoutPeer},
		{name: "a clock that was ahead at the start stops no slot", run: clockSetBackStopsNoSlot},
		{name: "a node with a whole copy does not wait", run: wholeCopyDoesNotWait},
	})
}

// TestCopy_seeded stops the survivor several times during a copy, while both nodes get batches and have a schedule.
//
// Guarantee: lost-disks, cron.
func TestCopy_seeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 40)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkCopy); err != nil {
				t.Error(err)
			}
		})
	}
}

func walkCopy(p *virtualPair) {
	p.x.setHourly("old")
	p.x.addHistory(1000)
	results := p.x.addResults(20)
	p.advanceClocks(time.Hour)
	p.requireSlotLabels("old")
	p.beginSlowCopy()

	for range 3 {
		p.x.crash()
		p.y.addBatch(20 + p.rng.IntN(40))
		p.sleep(pick(p.rng, 0, time.Second, 3*time.Second))
		p.require(p.y.store.Kind(hourlyKind).Queued == 0, "y has submitted a completed slot again")
		if p.rng.IntN(3) == 0 {
			p.y.restart()
		}

		p.x.start()
		p.sleep(time.Duration(300+p.rng.IntN(200)) * time.Millisecond)
		p.x.addBatch(20 + p.rng.IntN(40))
		p.awaitSurvivor(results)
	}

	p.endSlowCopy()
	p.requireSlotLabels("")
	p.requireResults(p.y, results)

	p.advanceClocks(time.Hour)
	p.requireSlotLabels("old")
}

func replacementStaysBehind(p *virtualPair) {
	p.x.addHistory(600)
	results := p.x.addResults(200)
	p.beginSlowCopy()

	p.x.crash()
	p.y.addBatch(60) // x needs a second to catch up
	p.x.start()
	p.sleep(400 * time.Millisecond)
	p.require(p.x.pair.Behind() != nil, "x has caught up before the batch")
	p.x.addBatch(60)

	p.awaitSurvivor(results)
	got := p.y.consume(1000, "")
	p.require(len(got) == len(results), "consumed %d results, want %d", len(got), len(results))
	p.endSlowCopy()
}

// healthyNodeRestartsAfterRestore has the opposite cursors: that of x refills, although x has all jobs. After
// its restart x waits for y, which must therefore serve even if the copy never ends.
func healthyNodeRestartsAfterRestore(p *virtualPair) {
	p.x.setHourly("old")
	p.y.addHistory(400) // x is not sent its own rows
	p.settle()
	backup := p.y.backUp()
	p.y.addHistory(10) // x reads beyond the end of the backup
	results := p.x.addResults(100)
	p.advanceClocks(time.Hour)
	p.requireSlotLabels("old")
	p.settle()

	backup.restoreFiles()
	p.slowDownCopy()
	p.y.start()
	p.await("x refills", p.x.isRefilling)
	p.require(p.x.pair.Behind() == nil, "x has stopped serving")
	p.requireResults(p.y, results)

	p.x.restart()
	p.await("y has found x again", func() bool { return p.y.pair.Behind() != nil })
	p.await("a node serves", func() bool {
		p.y.addBatch(15) // more than x can read meanwhile
		return p.x.pair.Behind() == nil || p.y.pair.Behind() == nil
	})
	p.require(p.x.isRefilling(), "the copy has ended too early for this test")
	for _, n := range p.nodes() {
		p.requireResults(n, results)
	}

	p.endSlowCopy()
	p.requireSlotLabels("")
}

func completedSlotDoesNotRunAgain(p *virtualPair) {
	p.x.setHourly("old")
	p.x.addHistory(200)
	p.advanceClocks(time.Hour)
	p.requireSlotLabels("old")
	p.beginSlowCopy()

	p.loseSurvivor()
	p.y.leaseAll(hourlyKind, time.Hour, 0)
	p.y.requireHourlyProblem("it waits")

	p.x.start()
	p.endSlowCopy()
	p.requireSlotLabels("")
	p.y.requireHourlyProblem("")
}

func parkedSlotDoesNotRunAgain(p *virtualPair) {
	p.x.setHourly("old")
	p.advanceClocks(time.Hour)
	l := p.x.leaseAll(hourlyKind, time.Hour, 1)[0]
	j := &programJob{id: l.Job.ID, kind: hourlyKind, output: p.newBlob(largeBlob)}
	_, err := p.x.sendOutput(j, l.Ticket)
	p.must(err)

	p.x.blockRequests(blobRoute)
	p.y.replaceDisk()
	p.await("y has all rows", func() bool { return p.y.pair.Behind() == nil })
	p.require(p.y.store.Replica.Parked(j.id), "the slot's job is not parked")

	p.x.crash()
	p.sleep(3 * time.Second)
	p.y.leaseAll(hourlyKind, time.Hour, 0)

	p.x.start()
	p.groupInputs = append(p.groupInputs, j)
}

func waitingSlotFiresAfterCopy(p *virtualPair) {
	p.missSlotDuringCopy()
	p.x.start()
	p.endSlowCopy()
	p.requireSlotLabels("old")
}

func waitingSlotKeepsVersion(p *virtualPair) {
	p.missSlotDuringCopy()
	p.y.setHourly("new")
	p.sleep(2 * time.Second)
	p.y.restart()
	p.sleep(4 * time.Second)
	p.y.requireHourlyProblem("it waits")

	p.x.start()
	p.endSlowCopy()
	p.requireSlotLabels("old")
	p.y.requireVersions(1)
}

func onlyLaterSlotsFireWithoutPeer(p *virtualPair) {
	p.missSlotDuringCopy()
	p.y.setHourly("new")
	p.sleep(2 * time.Second)
	p.y.requireVersions(2)

	p.advanceClocks(time.Hour)
	l := p.y.leaseAll(hourlyKind, time.Hour, 1)[0]
	p.require(l.Task.Tags.Label == "new", "the slot has the label %q, want %q", l.Task.Tags.Label, "new")
	p.y.requireVersions(1)

	p.x.start()
	p.endSlowCopy()
}

func clockSetBackStopsNoSlot(p *virtualPair) {
	p.x.setHourly("old")
	p.x.addHistory(200)
	p.y.crash()
	p.y.setClock(10 * time.Hour)
	p.beginSlowCopy()
	p.loseSurvivor()

	p.y.setClock(0)
	p.sleep(2 * time.Second)
	p.advanceClocks(time.Hour)
	p.y.leaseAll(hourlyKind, time.Hour, 1)

	p.x.start()
	p.endSlowCopy()
}

// wholeCopyDoesNotWait has a pair whose stores were both empty when the nodes met.
func wholeCopyDoesNotWait(p *virtualPair) {
	p.y.setHourly("old")
	p.x.crash()
	p.y.crash()
	p.advanceClocks(time.Hour)

	p.y.start()
	p.sleep(4 * time.Second)
	p.y.leaseAll(hourlyKind, time.Hour, 1)
	p.x.start()
}

// missSlotDuringCopy leaves y alone with part of the jobs, and with a slot from before its start that no node has fired.
// The clock of x stays before the slot, so only y can fire it.
func (p *virtualPair) missSlotDuringCopy() {
	p.x.setHourly("old")
	p.x.addHistory(200)
	p.y.crash()
	p.y.setClock(time.Hour)
	p.beginSlowCopy()

	p.loseSurvivor()
	p.y.leaseAll(hourlyKind, time.Hour, 0)
}

// beginSlowCopy replaces y, and returns once it has the oldest rows. It then copies about 100 rows a second.
func (p *virtualPair) beginSlowCopy() {
	p.y.crash()
	p.sleep(time.Second)
	p.slowDownCopy()
	p.y.replaceDisk()
	p.await("the copy has begun", func() bool { return p.y.store.Counts().Total() > 10 })
}

func (p *virtualPair) slowDownCopy() {
	p.setLink(0, 4)
	p.setRoundTrip(70 * time.Millisecond)
}

// endSlowCopy lets the copy end, and waits until the slots that have waited for it are retried.
func (p *virtualPair) endSlowCopy() {
	p.setLink(0, 0)
	p.setRoundTrip(0)
	p.settle()
	p.sleep(7 * time.Second)
}

// loseSurvivor stops x during the copy, and waits until y has checked its schedules.
func (p *virtualPair) loseSurvivor() {
	p.x.crash()
	p.sleep(3 * time.Second)
	p.require(p.y.isRefilling(), "the copy has ended too early for this test")
	p.require(p.y.pair.State() == peersync.StateAlone, "y is %s, want alone", p.y.pair.State())
}

// awaitSurvivor waits until x has caught up. It requires that y is still behind, and that both nodes list the results.
func (p *virtualPair) awaitSurvivor(results []jobs.ID) {
	p.await("x serves", func() bool { return p.x.pair.Behind() == nil })
	p.sleep(time.Second)
	p.require(p.y.isRefilling(), "the copy has ended too early for this test")

	for _, n := range p.nodes() {
		p.requireResults(n, results)
	}
	p.require(p.y.pair.Behind() != nil, "y is %s during its copy, want behind", p.y.pair.State())
}

func (p *virtualPair) requireResults(n *virtualNode, want []jobs.ID) {
	got := slices.DeleteFunc(n.newest(), func(id jobs.ID) bool { return !slices.Contains(want, id) })
	p.require(len(got) == len(want), "a pull at %s got %d results, want %d", n, len(got), len(want))
}

// advanceClocks moves both clocks, and waits until the nodes have checked their schedules.
func (p *virtualPair) advanceClocks(d time.Duration) {
	for _, n := range p.nodes() {
		n.setClock(time.Duration(n.clockOffset.Load()) + d)
	}
	p.sleep(2 * time.Second)
}

func (n *virtualNode) isRefilling() bool { return n.store.Reading().Cursor.Refilling() }

// addResults adds completed hash jobs.
func (n *virtualNode) addResults(count int) []jobs.ID { return n.enqueueLocally(count, 1) }

// addBatch adds open hash jobs.
func (n *virtualNode) addBatch(count int) { n.enqueueLocally(count, 1000) }

func (n *virtualNode) enqueueLocally(count int, iterations uint64) []jobs.ID {
	return n.enqueueChains(count, iterations, jobs.AckLocal)
}

// requireHourlyProblem requires that the schedule's problem contains want, or that it has none if want is "".
func (n *virtualNode) requireHourlyProblem(want string) {
	s, err := n.tasks.Cron.Get(n.p.ctx, "", "hourly")
	n.p.must(err)
	isAsWanted := strings.Contains(s.Problem, want) && (s.Problem == "") == (want == "")
	n.p.require(isAsWanted, "the schedule's problem at %s is %q, want %q", n, s.Problem, want)
}

func (n *virtualNode) requireVersions(want int) {
	rows, err := n.store.Registry.CronRows(n.p.ctx)
	n.p.must(err)
	n.p.require(len(rows) == want, "%s has %d versions of the schedule, want %d", n, len(rows), want)
}
