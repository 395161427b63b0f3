package pairtest

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// TestPrograms_blameNeedsEvidence runs workers with several slots through crashes and an outage of a
// dependency. Only the jobs that crash a worker fail, no worker is set aside, and every job ends.
// WORKMANAGER_PAIR_SEEDS=N runs N seeds.
//
// Guarantee: failing-jobs.
func TestPrograms_blameNeedsEvidence(t *testing.T) {
	t.Parallel()
	seeds, err := strconv.Atoi(os.Getenv("WORKMANAGER_PAIR_SEEDS"))
	if err != nil {
		seeds = tier.Repeats(1, 12)
	}
	for seed := 1; seed <= seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, func(p *virtualPair) { newWorkerPool(p).run() }); err != nil {
				t.Error(err)
			}
		})
	}
}

const (
	poolKind = "pool"
	poolTick = 500 * time.Millisecond
)

// poolJob is the behaviour of a job's handler.
type poolJob struct {
	id        jobs.ID
	duration  time.Duration
	isCulprit bool // it crashes its worker after duration
}

// poolAttempt is a job in a slot.
type poolAttempt struct {
	*poolJob
	ticket string
	end    time.Time
	fails  bool // it began during the outage
}

// poolWorker is a process that is restarted after each crash.
type poolWorker struct {
	name     string
	restarts int
	running  []poolAttempt
	upAt     time.Time
}

// workerPool is a random set of workers and jobs of one kind.
type workerPool struct {
	*virtualPair
	workers []*poolWorker
	work    []*poolJob

	slots, batch int
	renames      bool           // a restart changes a worker's name
	reachable    []*virtualNode // each request goes to one of these

	killAt, outageAt, outageEnd time.Time
}

func newWorkerPool(p *virtualPair) *workerPool {
	w := &workerPool{virtualPair: p, slots: pick(p.rng, 2, 4, 4, 8), reachable: p.nodes()[:1+p.rng.IntN(2)]}
	w.batch = pick(p.rng, 1, w.slots)
	naming := pick(p.rng, "stable", "shared", "changing")
	w.renames = naming == "changing"
	for i := range 1 + p.rng.IntN(3) {
		name := fmt.Sprint("w", i)
		if naming == "shared" {
			name = "w"
		}
		w.workers = append(w.workers, &poolWorker{name: name})
	}
	for i := range 8 + p.rng.IntN(12) {
		duration := pick(p.rng, poolTick, time.Second, 2*time.Second, 5*time.Second)
		w.work = append(w.work, &poolJob{id: jobs.KeyID("", "", fmt.Sprint(poolKind, i)), duration: duration})
	}
	pick(p.rng, w.work...).duration = pick(p.rng, 10*time.Second, 45*time.Second)
	for range 1 + p.rng.IntN(2) {
		culprit := pick(p.rng, w.work...)
		culprit.isCulprit = true
		culprit.duration = pick(p.rng, 0, poolTick, 2*time.Second)
	}
	soon := func() time.Time { return time.Now().Add(time.Duration(p.rng.IntN(20)) * poolTick) }
	w.killAt, w.outageAt = soon(), soon()
	w.outageEnd = w.outageAt.Add(time.Duration(p.rng.IntN(8)) * poolTick)
	p.logf("%d workers with %s names, %d slots, batches of %d, at %v", len(w.workers), naming, w.slots, w.batch, w.reachable)
	return w
}

func (w *workerPool) run() {
	for _, j := range w.work {
		order := jobs.TaskSpec{ID: j.id, Retries: 10, Action: jobs.Action{Kind: poolKind}}
		_, err := single(w.node().tasks.Dispatcher.Submit(w.ctx, []jobs.TaskSpec{order}, jobs.AckDefault))
		w.must(err)
	}
	deadline := time.Now().Add(20 * time.Minute)
	for slices.ContainsFunc(w.work, w.isOpen) {
		w.require(time.Now().Before(deadline), "not all jobs end")
		if time.Now().Equal(w.killAt) {
			w.crash(pick(w.rng, w.workers...), "a kill")
		}
		for _, worker := range w.workers {
			w.advance(worker)
			w.fill(worker)
		}
		w.sleep(poolTick)
		for _, n := range w.nodes() {
			w.require(len(n.tasks.Workers.SetAside()) == 0, "%s has set a healthy worker aside", n)
		}
	}
	for i, j := range w.work {
		row := w.rowOf(j)
		isBlamed := row.Rank == jobs.Failed && strings.Contains(row.Err, "may be killing its worker")
		w.require(isBlamed == j.isCulprit && isBlamed == (row.Rank != jobs.Completed), "job %d (culprit: %v) is %s: %s", i, j.isCulprit, row.Rank, row.Err)
	}
}

func (w *workerPool) node() *virtualNode { return pick(w.rng, w.reachable...) }

func (w *workerPool) rowOf(j *poolJob) jobs.Job { return w.x.row(&programJob{id: j.id}) }

func (w *workerPool) isOpen(j *poolJob) bool { return !w.rowOf(j).Ended() }

func (w *workerPool) crash(worker *poolWorker, cause string) {
	w.logf("%s crashes from %s, with %d jobs", worker.name, cause, len(worker.running))
	worker.running = nil
	worker.restarts++
	worker.upAt = time.Now().Add(pick(w.rng, 0, time.Second, 2*leaseTTL))
}

// advance reports the attempts that have ended, and renews some of the others.
func (w *workerPool) advance(worker *poolWorker) {
	var running []poolAttempt
	for _, a := range worker.running {
		switch {
		case time.Now().Before(a.end):
			running = append(running, a)
			if time.Until(a.end)%time.Second == 0 {
				_, err := w.node().tasks.Dispatcher.Renew(w.ctx, a.ticket, leaseTTL, -1)
				w.must(err)
			}
		case a.isCulprit && !a.fails:
			w.crash(worker, fmt.Sprint("job ", slices.Index(w.work, a.poolJob)))
			return
		default:
			w.report(a)
		}
	}
	worker.running = running
}

func (w *workerPool) report(a poolAttempt) {
	n, report := w.node(), jobs.TaskReport{Ticket: a.ticket}
	if a.fails {
		report.Error = "connection refused"
	} else {
		output, err := n.tasks.Blobs.Receive(w.ctx, bytes.NewReader(nil))
		w.must(err)
		defer output.Release()
		report.Output = output
	}
	_, err := single(n.tasks.Dispatcher.Report(w.ctx, []jobs.TaskReport{report}))
	w.must(err)
}

// fill asks for jobs until the worker is full or gets none.
func (w *workerPool) fill(worker *poolWorker) {
	name := worker.name
	if w.renames {
		name = fmt.Sprint(name, "-", worker.restarts)
	}
	for len(worker.running) < w.slots && !time.Now().Before(worker.upAt) {
		query := jobs.LeaseQuery{Kind: poolKind, Worker: name, TTL: leaseTTL, Max: min(w.batch, w.slots-len(worker.running))}
		leases, err := w.node().tasks.Dispatcher.LeaseMany(w.ctx, query)
		w.must(err)
		if len(leases) == 0 {
			return
		}
		for _, l := range leases {
			i := slices.IndexFunc(w.work, func(j *poolJob) bool { return j.id == l.Job.ID })
			a := poolAttempt{poolJob: w.work[i], ticket: l.Ticket, end: time.Now().Add(w.work[i].duration)}
			if !time.Now().Before(w.outageAt) && time.Now().Before(w.outageEnd) {
				a.fails, a.end = true, time.Now()
			}
			w.logf("%s leases job %d: attempt %d", name, i, l.Task.Attempt)
			worker.running = append(worker.running, a)
		}
	}
}
