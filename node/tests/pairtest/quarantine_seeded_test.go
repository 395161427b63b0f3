package pairtest

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	peersync "workmanager/sync"
	"workmanager/web/api"
)

// With audits off, a worker reports wrong progress until it is quarantined, while jobs move and nodes fail.
func TestQuarantine_seeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(2, 100)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkWithQuarantine); err != nil {
				t.Error(err)
			}
		})
	}
}

// quarantineWalk has the chains of a run, and the leases that its workers believe they hold.
type quarantineWalk struct {
	*virtualPair
	ids    []jobs.ID
	leases []walkLease
}

// walkLease is a lease whose Start follows the worker's progress.
type walkLease struct {
	jobs.Lease
	worker string
}

func walkWithQuarantine(p *virtualPair) {
	w := &quarantineWalk{virtualPair: p}
	for _, n := range p.nodes() {
		n.cfg.AuditRate, n.cfg.CheckpointInterval = 0, time.Second
		n.restart()
		p.settle()
		w.ids = append(w.ids, jobstest.Enqueue(p.t, n.queue, 5, 0)...)
	}
	w.walk(40, "liar", "good")
	if p.x.stop == nil {
		p.x.start()
	}
	w.order(api.QuarantineAdd)
	w.walk(25, "liar", "good")
	if p.x.stop != nil && p.rng.IntN(2) == 0 {
		w.leases = slices.DeleteFunc(w.leases, func(l walkLease) bool { return l.worker == "liar" })
		w.order(api.QuarantineLift)
	}
	w.walk(10, "good")
	w.heal()

	// From now on, neither a move nor a start restarts a chain.
	restarts := w.countRestarts()
	w.walk(20, "good")
	w.heal()
	p.require(w.countRestarts() == restarts, "a chain restarted long after the quarantine")

	p.await("all values are right at both nodes", func() bool {
		for _, n := range p.nodes() {
			w.lease(n, "good")
		}
		for len(w.leases) > 0 {
			w.report(p.nodes()[p.rng.IntN(2)], 0, jobs.ReportValue)
		}
		return !slices.ContainsFunc(w.ids, func(id jobs.ID) bool {
			j := w.job(p.x, id)
			return j.Result != jobstest.ValueAt(j.V1, j.Iterations, true) || !j.Equal(w.job(p.y, id))
		})
	})
}

func (w *quarantineWalk) order(do string) {
	w.logf("quarantine %s at %s", do, w.x)
	w.await("the order is accepted", func() bool { return w.x.queue.OrderQuarantine(w.ctx, do, "liar", "", "") == nil })
}

func (w *quarantineWalk) heal() {
	for _, n := range w.nodes() {
		if n.stop == nil {
			n.start()
		}
	}
	w.settle()
	w.sleep(7 * time.Second) // the nodes compare their quarantines every 5 s
}

func (w *quarantineWalk) job(n *virtualNode, id jobs.ID) jobs.Job {
	j, _, err := n.store.JobTable.Job(w.ctx, id)
	w.must(err)
	return j
}

func (w *quarantineWalk) countRestarts() (sum uint32) {
	for _, id := range w.ids {
		sum += w.job(w.x, id).Restarts
	}
	return sum
}

func (w *quarantineWalk) walk(steps int, workers ...string) {
	for range steps {
		n := w.nodes()[w.rng.IntN(2)]
		switch action := w.rng.IntN(24); {
		case n.stop == nil:
			if action < 6 {
				n.start()
			}
		case action == 0:
			n.crash()
		case action == 1:
			w.partition()
		case action == 2:
			w.logf("reconnect")
			w.x.unblock()
			w.y.unblock()
		case action == 3:
			w.sleep(8 * time.Second)
		case action < 6:
			next := hashlease.Want{Before: math.MaxInt64, Jobs: 3, Iterations: math.MaxUint64}
			moved, _, err := n.queue.GiveWanted(w.ctx, n.peer.cfg.Name, peersync.Fetch{Wants: []hashlease.Want{next}})
			w.logf("%s gives away %v: %v", n, moved, err)
		case action < 12 || len(w.leases) == 0:
			w.lease(n, workers[w.rng.IntN(len(workers))])
		case action < 18:
			w.report(n, w.rng.IntN(len(w.leases)), jobs.ReportProgress)
		default:
			w.report(n, w.rng.IntN(len(w.leases)), jobs.ReportHandBack)
		}
		w.sleep(time.Duration(w.rng.IntN(300)) * time.Millisecond)
	}
}

// lease requires that a node which knows of the quarantine grants only right progress.
func (w *quarantineWalk) lease(n *virtualNode, worker string) {
	known, _ := n.queue.Quarantines()
	leases, _ := n.queue.Lease(w.ctx, jobstest.Elsewhere(worker), jobs.Capacity{Jobs: 2, Iterations: 1 << 20}) // a node that is behind refuses
	for _, l := range leases {
		w.logf("%s leases %s from %d at %s", worker, l.ID, l.Start.Done, n)
		isRight := l.Start.Value == jobstest.ValueAt(l.V1, l.Start.Done, true)
		w.require(isRight || len(known) == 0, "job %s continues from wrong progress", l.ID)
		w.leases = append(w.leases, walkLease{l, worker})
		w.report(n, len(w.leases)-1, jobs.ReportProgress)
	}
}

func (w *quarantineWalk) report(n *virtualNode, i int, kind jobs.ReportKind) {
	l := &w.leases[i]
	done := l.Start.Done + 1 + w.rng.Uint64N(15)
	if kind == jobs.ReportValue {
		done = l.Iterations
	}
	l.Start = jobs.Progress{Done: done, Value: jobstest.ComputeOn(l.Start.Value, l.Start.Done, done)}
	if l.worker == "liar" {
		l.Start.Value[0]++
	}
	report := jobs.Report{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: kind, Progress: l.Start}
	verdicts, err := n.queue.Report(w.ctx, jobstest.Elsewhere(l.worker), []jobs.Report{report})
	w.logf("%s reports %v of %s at %d to %s: %v, %v", l.worker, kind, l.ID, done, n, verdicts, err)
	if err != nil || verdicts[0] != jobs.Kept || kind != jobs.ReportProgress {
		w.leases = slices.Delete(w.leases, i, i+1)
	}
}
