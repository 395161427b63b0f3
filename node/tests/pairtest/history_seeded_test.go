package pairtest

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest/tier"
)

// TestPrograms_historySeeded runs jobs and a schedule on a pair with a minimum retention and a disk that is too small.
// It checks that ended jobs are deleted early, but only by agreement and after the longer minimum, and that each
// job and each slot runs exactly once.
func TestPrograms_historySeeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(2, 24)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkHistory); err != nil {
				t.Error(err)
			}
		})
	}
}

const historyKind = "history"

// historyJob is the clients' record of a job in a historyWalk.
type historyJob struct {
	id      jobs.ID
	name    string
	endedAt time.Time // in true time; zero while the job is open
	seenAt  map[*virtualNode]bool
}

type historyWalk struct {
	*virtualPair
	minimum   time.Duration // the longer of the two
	all       map[jobs.ID]*historyJob
	kept      []*historyJob // not yet deleted at both nodes
	slots     int           // that have run
	stalledAt time.Time     // since when nothing may yield, by slowClock; zero if history may yield
	backups   []*pairBackup
}

func walkHistory(p *virtualPair) {
	w := &historyWalk{virtualPair: p, all: map[jobs.ID]*historyJob{}}
	w.configure()
	w.x.putSchedule("minutely", cron.Spec{Cron: "* * * * *", Zone: "UTC", Kind: historyKind, CatchUp: time.Hour})
	for _, n := range w.nodes() { // these stay open, and must not hold the floor back
		w.submit(n, time.Hour)
		w.record(n.submitHashJobs(1, 2)[0], "a hash job")
		n.submitNew() // finish checks its input
	}
	w.stall(w.nodes()...) // the disks have room
	w.stalledAt = time.Time{}
	for _, n := range w.nodes()[:pick(w.rng, 1, 1, 2)] {
		n.diskBytes.Store(pick[int64](w.rng, 64<<10, 512<<10)) // even an empty database is over budget
		w.logf("the disk of %s has %d bytes", n, n.diskBytes.Load())
	}

	w.backUp()
	w.awaitDeletion()
	faults := []func(*virtualNode){w.crashInCommit, w.stopNode, w.cutNetwork, w.removeFlag, w.restore}
	for _, i := range w.rng.Perm(len(faults)) {
		faults[i](pick(w.rng, w.nodes()...))
		w.stalledAt = time.Time{}
		w.rejoin()
		w.step(w.nodes()...)
		switch w.rng.IntN(4) {
		case 0:
			w.backUp()
		case 1:
			w.awaitDeletion()
		}
	}
	w.awaitDeletion()
	due := w.slowClock().Add(-5 * time.Second).UTC().Minute() // the virtual time starts at midnight UTC
	w.require(w.slots >= due, "%d of %d slots have run", w.slots, due)
}

// configure gives each node a minimum, and a clock that is a few seconds before the first slot.
func (w *historyWalk) configure() {
	offset := time.Duration(35+w.rng.IntN(20)) * time.Second
	for _, n := range w.nodes() {
		n.crash()
		n.setClock(offset + pick(w.rng, 0, 0, 300*time.Millisecond, 3*time.Second))
		n.cfg.MinRetention = time.Duration(1+w.rng.IntN(4)) * time.Second
		w.minimum = max(w.minimum, n.cfg.MinRetention)
		w.logf("the minimum of %s is %v", n, n.cfg.MinRetention)
	}
	w.x.start()
	w.y.start()
	w.settle()
}

func (w *historyWalk) slowClock() time.Time {
	return time.Now().Add(time.Duration(min(w.x.clockOffset.Load(), w.y.clockOffset.Load())))
}

func (w *historyWalk) record(id jobs.ID, name string) {
	w.all[id] = &historyJob{id: id, name: name, seenAt: map[*virtualNode]bool{}}
	w.kept = append(w.kept, w.all[id])
}

func (w *historyWalk) submit(n *virtualNode, delay time.Duration) {
	name := fmt.Sprint(historyKind, len(w.all))
	o := jobs.TaskSpec{ID: jobs.KeyID("", "", name), Action: jobs.Action{Kind: historyKind}, RunAt: n.now().Add(delay)}
	_, err := single(n.tasks.Dispatcher.Submit(w.ctx, []jobs.TaskSpec{o}, jobs.AckDefault))
	w.logf("submit %s at %s, delayed by %v", name, n, delay)
	w.must(err)
	w.record(o.ID, name)
}

// runReady completes the jobs that are ready at n.
func (w *historyWalk) runReady(n *virtualNode) {
	leases, err := n.tasks.Dispatcher.LeaseMany(w.ctx, jobs.LeaseQuery{Kind: historyKind, TTL: time.Hour, Max: 100})
	n.mustUnlessStale(err)
	for _, l := range leases {
		if w.all[l.Job.ID] == nil {
			w.record(l.Job.ID, l.Task.Name)
			w.slots++
		}
		j := w.all[l.Job.ID]
		w.logf("run %s at %s", j.name, n)
		w.require(j.endedAt.IsZero(), "%s runs again", j.name)
		j.endedAt = time.Now()
		w.must(n.succeed(l))
	}
}

// step may submit a job at any node, and then runs the ready jobs at one of the given nodes.
func (w *historyWalk) step(workAt ...*virtualNode) {
	if n := pick(w.rng, w.nodes()...); n.stop != nil && w.rng.IntN(2) == 0 {
		w.submit(n, pick(w.rng, 0, 0, 2*w.minimum))
	}
	w.sleep(time.Duration(w.rng.IntN(1500)) * time.Millisecond)
	w.runReady(pick(w.rng, workAt...))
	w.check()
}

func (w *historyWalk) rowAt(n *virtualNode, j *historyJob) (_ jobs.Job, found bool) {
	row, found, err := n.store.Job(w.ctx, j.id)
	w.must(err)
	return row, found
}

// check requires that the floors and the deletions so far were allowed.
func (w *historyWalk) check() {
	synctest.Wait()
	for _, n := range w.nodes() {
		if n.stop == nil {
			continue
		}
		floor, _ := n.store.Floor()
		age := w.slowClock().Sub(floor)
		w.require(age >= w.minimum, "the floor of %s is only %v old", n, age)
		w.require(w.stalledAt.IsZero() || w.stalledAt.Sub(floor) >= w.minimum, "the floor of %s rose while nothing may yield", n)
		for _, j := range w.kept {
			if _, found := w.rowAt(n, j); found {
				j.seenAt[n] = true
			} else if j.seenAt[n] {
				w.require(!j.endedAt.IsZero(), "%s has lost %s, which is open", n, j.name)
				w.require(time.Since(j.endedAt) >= w.minimum, "%s deleted %s within %v of its end", n, j.name, time.Since(j.endedAt))
			}
		}
	}
}

// stall takes steps during which the floor must not rise. That holds until stalledAt is cleared.
func (w *historyWalk) stall(workAt ...*virtualNode) {
	w.stalledAt = w.slowClock()
	for w.slowClock().Sub(w.stalledAt) < w.minimum+time.Second {
		w.step(workAt...)
	}
}

// rejoin ends all faults, and requires that the nodes converge and have all open jobs.
func (w *historyWalk) rejoin() {
	w.settle()
	w.await("both nodes have the same history", func() bool {
		return !slices.ContainsFunc(w.kept, func(j *historyJob) bool {
			x, _ := w.rowAt(w.x, j)
			y, _ := w.rowAt(w.y, j)
			return !x.Equal(y)
		})
	})
	w.check()
	w.kept = slices.DeleteFunc(w.kept, func(j *historyJob) bool {
		row, found := w.rowAt(w.x, j)
		isOpen := found && !row.Ended()
		w.require(isOpen == j.endedAt.IsZero(), "%s ended at %v, but its row is %+v", j.name, j.endedAt, row)
		return !found
	})
}

// isDeletable reports whether n has j, and early deletion may not spare it. It may spare a failed job, and here only a
// restore fails one.
func (w *historyWalk) isDeletable(n *virtualNode, j *historyJob) bool {
	row, found := w.rowAt(n, j)
	return found && !hasFailedAsObsolete(row)
}

// awaitDeletion takes steps until both nodes have deleted the jobs that have completed so far.
func (w *historyWalk) awaitDeletion() {
	w.logf("await the deletion")
	deadline := time.Now().Add(3*w.minimum + 15*time.Second)
	ended := slices.DeleteFunc(slices.Clone(w.kept), func(j *historyJob) bool { return j.endedAt.IsZero() })
	for _, j := range ended {
		for _, n := range w.nodes() {
			for w.isDeletable(n, j) {
				floor, _ := n.store.Floor()
				w.require(time.Now().Before(deadline), "%s keeps %s; its floor is %v old", n, j.name, n.now().Sub(floor))
				w.step(w.nodes()...)
			}
		}
	}
	w.rejoin()
}

// crashInCommit kills n in one of its next commits, which refresh, promise, raise or delete.
func (w *historyWalk) crashInCommit(n *virtualNode) {
	n.fuse.Store(1 + w.rng.Int64N(12))
	w.sleep(time.Second)
	n.fuse.Store(0) // if it blew in Close, the database would stay open
	n.restart()
	if w.rng.IntN(2) == 0 {
		n.peer.restart()
	}
}

func (w *historyWalk) stopNode(n *virtualNode) {
	n.crash()
	if w.rng.IntN(3) == 0 {
		n.peer.restart()
	}
	w.stall(n.peer)
	n.start()
}

// cutNetwork has a worker only at n, since a partition may otherwise run a job twice.
func (w *historyWalk) cutNetwork(n *virtualNode) {
	w.partition()
	w.stall(n)
}

func (w *historyWalk) removeFlag(n *virtualNode) {
	w.logf("remove the minimum of %s", n)
	minimum := n.cfg.MinRetention
	n.cfg.MinRetention = 0
	n.restart()
	w.stall(w.nodes()...)
	n.cfg.MinRetention = minimum
	n.restart()
}

// backUp takes a backup that has a ready job.
func (w *historyWalk) backUp() {
	n := pick(w.rng, w.nodes()...)
	w.submit(n, 0)
	w.backups = append(w.backups, n.backUp())
	w.runReady(n)
}

// restore restores any backup beside a live peer, while a worker polls at workAt.
func (w *historyWalk) restore(workAt *virtualNode) {
	b := pick(w.rng, w.backups...)
	b.restoreFiles()
	w.kept = slices.Collect(maps.Values(w.all))
	for _, j := range w.kept {
		delete(j.seenAt, b.of)
	}
	b.of.start()
	w.runReady(workAt)
	w.step(workAt)
}
