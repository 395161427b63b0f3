package pairtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/ctxtime"
)

// A startWalk continues until each property has met enough starts, so that refusing every request does not pass.
const (
	maxStartRounds    = 20
	minStandingChecks = 3
	minClearedChecks  = 3
)

const (
	startJobs      = 3 // of a round
	startWorkers   = 2 // at each node
	startRoundTime = 20 * time.Second
)

// TestPrograms_startsSeeded checks that no start is accepted after another was answered "both", unless that one may
// have been cleared, and that no start is reported once its clearing was answered "both". A node that is alone
// answers "local", so it needs no excuse.
//
// Guarantee: lost-workers.
func TestPrograms_startsSeeded(t *testing.T) {
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 40)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkWithStarts); err != nil {
				t.Error(err)
			}
		})
	}
}

func walkWithStarts(p *virtualPair) {
	w := &startWalk{virtualPair: p}
	for rounds := 0; w.standingChecks < minStandingChecks || w.clearedChecks < minClearedChecks; rounds++ {
		p.require(rounds < maxStartRounds, "%d rounds have checked only %d standing and %d cleared starts", rounds, w.standingChecks, w.clearedChecks)
		w.round()
	}
}

// startWalk runs workers that start, release, fail and abandon a few jobs, each report at either node.
type startWalk struct {
	*virtualPair

	mu             sync.Mutex // guards the rest, and the jobs
	problem        string     // the first broken promise
	standingChecks int        // starts that were sent while another had to stand
	clearedChecks  int        // starts that were sent after a clearing was answered "both"
}

// startJob is what the workers know about a job.
type startJob struct {
	jobs.Job
	starts []acceptedStart

	// mayBeCleared is the latest attempt whose start may be cleared. It covers the earlier attempts too: of starts
	// that overlap, the nodes keep only the latest.
	mayBeCleared int
	retries      int // final failures whose retry has not been answered
	retriedUpTo  int // the latest attempt that preceded a retry which was answered "both"
	lastReleased int // the latest attempt whose release was sent
}

type acceptedStart struct {
	ticket         string
	attempt        int
	isBoth         bool
	isReleasedBoth bool
}

// mustStand reports whether both nodes must have the start, or a later one.
func (j *startJob) mustStand(s acceptedStart) bool {
	return s.isBoth && s.attempt > j.mayBeCleared && j.retries == 0
}

// mustBeCleared reports whether neither node may report the start. A node remembers only one release whose start
// it lacks.
func (j *startJob) mustBeCleared(s acceptedStart) bool {
	if s.attempt <= j.retriedUpTo {
		return true
	}
	return s.isReleasedBoth && (s.isBoth || s.attempt == j.lastReleased)
}

// round runs the workers on new jobs, while feeds lag and nodes pause.
func (w *startWalk) round() {
	all := map[jobs.ID]*startJob{}
	var kinds []string
	for range startJobs {
		o := w.newOrder()
		o.Retries, o.MaxBackoff = jobs.MaxRetries, 500*time.Millisecond
		all[o.ID] = &startJob{Job: pick(w.rng, w.nodes()...).enqueueOrder(o)}
		kinds = append(kinds, o.Action.Kind)
	}
	w.settle()
	stops := []func(){w.startGossip()}
	if w.rng.IntN(3) > 0 {
		pick(w.rng, w.nodes()...).lagFeed(5 * time.Second)
	}
	if paused := pick(w.rng, nil, w.nodes()[:1], w.nodes()[1:], w.nodes()); paused != nil {
		stops = append(stops, w.repeatPauses(paused...))
	}

	ctx, cancel := context.WithTimeout(w.ctx, startRoundTime)
	defer cancel()
	var workers sync.WaitGroup
	for _, n := range w.nodes() {
		for i := range startWorkers {
			worker := &startWorker{walk: w, home: n, rng: rand.New(rand.NewPCG(w.rng.Uint64(), 0))}
			q := jobs.LeaseQuery{Kinds: kinds, Worker: fmt.Sprint(n, i), TTL: leaseTTL, Wait: 2 * time.Second}
			workers.Go(func() { worker.work(ctx, q, all) })
		}
	}
	workers.Wait()
	for _, stop := range slices.Backward(stops) {
		stop()
	}
	w.require(w.problem == "", "%s", w.problem)

	w.setLink(0, 0)
	w.settle()
	if w.rng.IntN(2) == 0 {
		pick(w.rng, w.nodes()...).restart()
		w.settle()
	}
	for _, j := range all {
		w.await("both nodes have the same start of "+j.Kind, func() bool {
			x, y := w.x.task(j.ID), w.y.task(j.ID)
			return x.Started == y.Started && x.Cleared == y.Cleared && x.Released == y.Released
		})
		isStarted := w.x.task(j.ID).Started != jobs.Start{}
		w.require(isStarted || !slices.ContainsFunc(j.starts, j.mustStand), "the start of %s is forgotten", j.Kind)
	}
}

// failf records a broken promise; mu is held.
func (w *startWalk) failf(format string, args ...any) {
	if w.problem == "" {
		w.problem = fmt.Sprintf(format, args...)
		w.logf("PROBLEM: %s", w.problem)
	}
}

// locked calls f with mu held.
func (w *startWalk) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// startWorker leases jobs at its home, one at a time.
type startWorker struct {
	walk *startWalk
	home *virtualNode
	rng  *rand.Rand

	job   *startJob
	lease *jobs.TaskLease
}

func (k *startWorker) work(ctx context.Context, q jobs.LeaseQuery, all map[jobs.ID]*startJob) {
	for ctxtime.Sleep(ctx, time.Duration(100+k.rng.IntN(500))*time.Millisecond) == nil {
		k.home.awaitAwake()
		k.lease, _ = k.home.tasks.Dispatcher.Lease(ctx, q) // a node that is behind refuses
		if k.lease != nil {
			k.job = all[k.lease.Job.ID]
			k.walk.logf("lease %s at %s: attempt %d", k.job.Kind, k.home, k.lease.Task.Attempt)
			k.run()
		}
	}
}

// run takes a lease to its end.
func (k *startWorker) run() {
	for range k.rng.IntN(5) {
		k.home.awaitAwake()
		_, _ = k.home.tasks.Dispatcher.Renew(k.walk.ctx, k.lease.Ticket, leaseTTL, -1) // the lease may have ended
	}
	if k.rng.IntN(6) > 0 {
		k.start()
	}
	time.Sleep(time.Duration(k.rng.IntN(300)) * time.Millisecond)
	switch k.rng.IntN(8) {
	case 0, 1:
		k.release(0)
	case 2:
		k.release(200 * time.Millisecond)
	case 3, 4:
		_, _ = k.send(k.anyNode(), jobs.TaskReport{Error: "failed"}) // clears nothing, whatever the response
	case 5, 6:
		k.failAndRetry()
	default: // the worker dies
	}
}

// anyNode returns either node, once it is awake.
func (k *startWorker) anyNode() *virtualNode {
	n := pick(k.rng, k.home, k.home.peer)
	n.awaitAwake()
	return n
}

// send sends a report on the lease.
func (k *startWorker) send(n *virtualNode, r jobs.TaskReport) (jobs.Outcome, error) {
	r.Ticket = k.lease.Ticket
	reports := []jobs.TaskReport{r}
	if r.Back && k.rng.IntN(4) > 0 {
		// A lone release does not wait for the peer. A failure makes the request wait, although that line is refused.
		reports = append(reports, jobs.TaskReport{Ticket: r.Ticket, Error: "late"})
	}
	out, err := single(n.tasks.Dispatcher.Report(k.walk.ctx, reports))
	k.walk.logf("attempt %d of %s at %s: start %v, back %v, error %q, final %v: %v, %v",
		k.lease.Task.Attempt, k.job.Kind, n, r.Start, r.Back, r.Error, r.Final, out.Durability, err)
	return out, err
}

// start sends a start, and checks the response against what was answered before it was sent.
func (k *startWorker) start() {
	w, j, n := k.walk, k.job, k.anyNode()
	var before startJob
	w.locked(func() {
		before = *j
		before.starts = slices.Clone(j.starts)
	})
	out, err := k.send(n, jobs.TaskReport{Start: true})
	if err != nil && jobs.CodeOf(err) != jobs.CodeAlreadyStarted {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	mustStand := slices.ContainsFunc(before.starts, j.mustStand) // a clearing may have overtaken this start
	if mustStand {
		w.standingChecks++
	}
	if slices.ContainsFunc(before.starts, before.mustBeCleared) {
		w.clearedChecks++
	}
	if err == nil {
		if mustStand {
			w.failf("%s has accepted attempt %d of %s after the starts %+v", n, k.lease.Task.Attempt, j.Kind, before.starts)
		}
		j.starts = append(j.starts, acceptedStart{ticket: k.lease.Ticket, attempt: k.lease.Task.Attempt, isBoth: out.Durability.Both})
		return
	}
	var reported int
	if _, scanErr := fmt.Sscanf(err.Error(), "attempt %d", &reported); scanErr != nil {
		w.failf("the error %q names no attempt", err)
	}
	// Both nodes can lease one attempt, so it may have several starts.
	named := slices.DeleteFunc(before.starts, func(s acceptedStart) bool { return s.attempt != reported })
	if len(named) == 1 && before.mustBeCleared(named[0]) && j.countStarts(reported) == 1 {
		w.failf("%s reports the cleared start of attempt %d of %s", n, reported, j.Kind)
	}
}

func (j *startJob) countStarts(attempt int) (count int) {
	for _, s := range j.starts {
		if s.attempt == attempt {
			count++
		}
	}
	return count
}

// release releases the job, or snoozes it if delay is positive.
func (k *startWorker) release(delay time.Duration) {
	w, j, n := k.walk, k.job, k.anyNode()
	own := -1
	w.locked(func() {
		j.lastReleased = max(j.lastReleased, k.lease.Task.Attempt)
		own = slices.IndexFunc(j.starts, func(s acceptedStart) bool { return s.ticket == k.lease.Ticket })
		if own >= 0 {
			j.mayBeCleared = max(j.mayBeCleared, k.lease.Task.Attempt)
		}
	})
	out, err := k.send(n, jobs.TaskReport{Back: true, RetryAfter: delay})
	if own >= 0 && err == nil && out.Durability.Both {
		w.locked(func() { j.starts[own].isReleasedBoth = true })
	}
}

// failAndRetry fails the job for good, and retries it at the same node.
func (k *startWorker) failAndRetry() {
	w, j, n := k.walk, k.job, k.anyNode()
	w.locked(func() { j.retries++ })
	defer w.locked(func() { j.retries-- })
	if _, err := k.send(n, jobs.TaskReport{Error: "failed", Final: true}); err != nil {
		return
	}
	for w.ctx.Err() == nil {
		n.awaitAwake()
		row, _, _ := n.store.Job(w.ctx, j.ID) // a zero row is not failed
		out, err := single(n.queue.Retry(w.ctx, []jobs.ID{j.ID}, jobs.AckDefault))
		w.logf("retry %s at %s: %v, %v", j.Kind, n, out.Durability, err)
		if jobs.CodeOf(err) == jobs.CodeUnavailable {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		task, _, readErr := n.store.TaskTable.Task(w.ctx, j.ID)
		w.locked(func() {
			if readErr != nil {
				w.failf("read %s at %s: %v", j.Kind, n, readErr)
			}
			j.mayBeCleared = max(j.mayBeCleared, task.Attempt)
			if err == nil && row.Rank == jobs.Failed && out.Durability.Both {
				j.retriedUpTo = max(j.retriedUpTo, k.lease.Task.Attempt)
			}
		})
		return
	}
}
