package pairtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/ctxtime"
	peersync "workmanager/sync"
)

// A lagWalk continues until enough jobs without an excuse have met a lag, so that neither refusing every
// request nor excusing every job passes.
const (
	maxLagRounds         = 20
	minLaggedRenewals    = 1
	minLaggedCompletions = 1
)

const (
	usualClaimTTL    = 5 * time.Second // without lag
	lagWorkers       = 4               // at each node
	lagEarlyJobs     = 16              // of a round, submitted before its faults
	lagLateJobs      = 2               // submitted during them
	lagRenewInterval = leaseTTL / 3
)

// TestPrograms_lagSeeded checks that lag makes no renewed lease expire, and no job run twice. The only excuses
// are a node that was alone, and a claim that got no answer.
//
// Guarantee: leases.
func TestPrograms_lagSeeded(t *testing.T) {
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 40)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkUnderLag); err != nil {
				t.Error(err)
			}
		})
	}
}

func walkUnderLag(p *virtualPair) {
	w := &lagWalk{virtualPair: p}
	for rounds := 0; w.laggedRenewals < minLaggedRenewals || w.laggedCompletions < minLaggedCompletions; rounds++ {
		p.require(rounds < maxLagRounds, "%d rounds have checked only %d renewed and %d completed jobs under lag", rounds, w.laggedRenewals, w.laggedCompletions)
		w.round()
	}
}

// lagWalk runs workers at both nodes of a pair that is slow but alive. The workers renew each lease in time and
// complete each job, so every job must be leased once.
type lagWalk struct {
	*virtualPair

	mu                sync.Mutex // guards the rest, and the jobs in open
	open              []*lagJob  // not yet completed at both nodes
	problem           string     // the first broken promise
	laggedRenewals    int        // finished jobs with hasLaggedRenewal and no excuse
	laggedCompletions int        // likewise with hasLaggedCompletion
}

// lagJob is a job of a lagWalk.
type lagJob struct {
	*programJob
	duration time.Duration
	moveAt   time.Duration // after this time, its worker prefers the node that has not granted the lease

	leases      int
	completedAt time.Time // when the first worker began to report the output
	isExcused   bool

	hasLaggedRenewal    bool // at one node, the lease was past its deadline while the worker renewed it
	hasLaggedCompletion bool // at one node, the job was ready although it had completed longer ago than a claim lasts
}

// lagFault is the way in which a node's feed lags during a round.
type lagFault int

const (
	noLag lagFault = iota
	burstOnSlowLink
	burstOnSlowDisk
)

// round runs new jobs to their end, while the feeds lag in one direction or in both.
func (w *lagWalk) round() {
	nodes := w.nodes()
	w.rng.Shuffle(len(nodes), func(i, k int) { nodes[i], nodes[k] = nodes[k], nodes[i] })
	faults := map[*virtualNode]lagFault{
		nodes[0]: pick(w.rng, burstOnSlowLink, burstOnSlowLink, burstOnSlowDisk),
		nodes[1]: pick(w.rng, noLag, noLag, burstOnSlowLink, burstOnSlowDisk),
	}
	all := w.newJobs(lagEarlyJobs + lagLateJobs)
	for _, j := range all[:lagEarlyJobs] {
		w.must(pick(w.rng, nodes...).submit(j.programJob))
	}
	for _, n := range nodes {
		if faults[n] == burstOnSlowDisk { // restarts n, and so precedes the workers
			const rows = 40
			n.lagByReads(rows, burstLag/rows)
		}
	}
	stops := []func(){w.startGossip(), w.repeat(250*time.Millisecond, w.observe), w.startWorkers(all)}
	for _, n := range nodes {
		w.sleep(w.randomDuration(time.Second))
		if faults[n] == burstOnSlowLink {
			n.lagFeed(burstLag)
		}
	}
	if w.rng.IntN(2) == 0 {
		w.sleep(w.randomDuration(5 * time.Second))
		pause := pick[time.Duration](w.rng, 700, 1300, 1300, 1300, 2500) * time.Millisecond // the longest makes the nodes alone
		stops = append(stops, w.pauseLink(pause, 6*time.Second))
	}
	for _, j := range all[lagEarlyJobs:] {
		w.sleep(w.randomDuration(3 * time.Second))
		w.must(pick(w.rng, nodes...).submit(j.programJob))
	}
	w.await("all jobs are completed at both nodes", w.isFinished)
	for _, stop := range stops {
		stop()
	}
	w.setLink(0, 0)
	w.x.setReadDelay(0)
	w.y.setReadDelay(0)
	w.settle()
}

func (w *lagWalk) randomDuration(limit time.Duration) time.Duration {
	return time.Duration(w.rng.Int64N(limit.Milliseconds())) * time.Millisecond
}

// newJobs returns jobs without submitting them. Every third one outlasts a lease that is not renewed. No worker may
// be running.
func (w *lagWalk) newJobs(count int) []*lagJob {
	for i := range count {
		j := &lagJob{programJob: w.newJob(), duration: 200*time.Millisecond + w.randomDuration(2*time.Second)}
		if i%3 == 0 {
			j.duration += 8 * time.Second
		}
		j.input = w.newBlob(pick(w.rng, smallBlob, smallBlob, smallBlob, largeBlob))
		j.output = w.newBlob(pick(w.rng, smallBlob, smallBlob, smallBlob, largeBlob))
		j.moveAt = w.randomDuration(2 * j.duration)
		w.open = append(w.open, j)
	}
	return slices.Clone(w.open)
}

// isFinished reports whether both nodes have completed all jobs. It ends the run if a promise was broken.
func (w *lagWalk) isFinished() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.require(w.problem == "", "%s", w.problem)
	return len(w.open) == 0
}

// failf records a broken promise; mu is held.
func (w *lagWalk) failf(format string, args ...any) {
	if w.problem == "" {
		w.problem = fmt.Sprintf(format, args...)
		w.logf("PROBLEM: %s", w.problem)
	}
}

// excuse allows j to lose its lease, and to run again; mu is held.
func (w *lagWalk) excuse(j *lagJob, why string) {
	if !j.isExcused {
		j.isExcused = true
		w.logf("excuse %s: %s", j, why)
	}
}

// excuseIfAlone excuses the jobs that have started, if a node is alone; mu is held.
func (w *lagWalk) excuseIfAlone() {
	for _, n := range w.nodes() {
		if n.pair.State() != peersync.StateAlone {
			continue
		}
		for _, j := range w.open {
			if j.leases > 0 {
				w.excuse(j, fmt.Sprint(n, " is alone"))
			}
		}
	}
}

// observe checks both nodes' copies of the open jobs, and retires the jobs that have ended at both.
func (w *lagWalk) observe() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.excuseIfAlone()
	var ids []jobs.ID
	for _, j := range w.open {
		ids = append(ids, j.id)
	}
	endedAt := map[*lagJob]int{} // number of nodes
	for _, n := range w.nodes() {
		tasks, err := n.store.TaskTable.Tasks(w.ctx, ids)
		if err != nil {
			w.failf("read the jobs at %s: %v", n, err)
			return
		}
		for _, j := range w.open {
			t, ok := tasks[j.id]
			switch {
			case ok && t.Phase == jobs.Over:
				endedAt[j]++
			case ok:
				w.checkCopy(n, j, &t)
			}
		}
	}
	w.open = slices.DeleteFunc(w.open, func(j *lagJob) bool {
		isFinished := endedAt[j] == 2
		if isFinished && !j.isExcused {
			w.count(j)
		}
		return isFinished
	})
}

// checkCopy checks the state t of a job that is open at n; mu is held.
func (w *lagWalk) checkCopy(n *virtualNode, j *lagJob, t *jobs.Task) {
	if !j.completedAt.IsZero() {
		if t.Phase == jobs.Ready && time.Since(j.completedAt) > usualClaimTTL {
			j.hasLaggedCompletion = true
		}
		return
	}
	if t.Phase == jobs.Leased && t.Due.Before(n.store.Leases.LeaseTime()) {
		j.hasLaggedRenewal = true
	}
	if !j.isExcused && slices.ContainsFunc(t.Tries, func(try jobs.Try) bool { return try.Lost }) {
		w.failf("the lease of %s has expired at %s, although its worker renews it", j, n)
	}
}

// count adds a finished job to the checks that were made under lag; mu is held.
func (w *lagWalk) count(j *lagJob) {
	if j.hasLaggedRenewal {
		w.laggedRenewals++
	}
	if j.hasLaggedCompletion {
		w.laggedCompletions++
	}
}

// startWorkers runs workers for the given jobs at both nodes, until stop is called.
func (w *lagWalk) startWorkers(all []*lagJob) (stop func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	var workers sync.WaitGroup
	for _, n := range w.nodes() {
		for i := range lagWorkers {
			workers.Go(func() { w.work(ctx, n, fmt.Sprintf("%s%d", n, i), all) })
		}
	}
	w.pending.Go(workers.Wait)
	return func() {
		cancel()
		workers.Wait()
	}
}

// work leases jobs at n and runs them, one at a time, until ctx ends.
func (w *lagWalk) work(ctx context.Context, n *virtualNode, worker string, all []*lagJob) {
	q := jobs.LeaseQuery{Worker: worker, TTL: leaseTTL, Wait: 10 * time.Second}
	for _, j := range all {
		q.Kinds = append(q.Kinds, j.kind)
	}
	for ctx.Err() == nil {
		l, err := n.tasks.Dispatcher.Lease(ctx, q)
		if l != nil {
			j := all[slices.Index(q.Kinds, l.Job.Kind)]
			time.Sleep(time.Millisecond) // lets the peer record its answer to the claim
			w.recordLease(n, j, l)
			err = w.run(ctx, n, j, l.Ticket)
		}
		if err == nil || ctx.Err() != nil {
			continue
		}
		if !isStaleError(err) {
			w.mu.Lock()
			w.failf("worker %s: %v", worker, err)
			w.mu.Unlock()
		}
		_ = ctxtime.Sleep(ctx, 100*time.Millisecond)
	}
}

// recordLease checks a lease that n has just granted.
func (w *lagWalk) recordLease(n *virtualNode, j *lagJob, l *jobs.TaskLease) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.logf("lease %s at %s to %s: attempt %d", j, n, l.Task.Worker, l.Task.Attempt)
	j.leases++
	w.excuseIfAlone()
	if !n.pair.IsArbiter() && !n.peer.hasJustAnsweredClaim(j.id) {
		w.excuse(j, "its claim got no answer")
	}
	switch {
	case j.leases == 1 || j.isExcused:
	case j.completedAt.IsZero():
		w.failf("%s has leased %s, which another worker is running", n, j)
	default:
		w.failf("%s has leased %s, which was completed %v ago", n, j, time.Since(j.completedAt))
	}
}

// run renews the lease of j, which granter has given, for the job's duration, and then completes the job.
func (w *lagWalk) run(ctx context.Context, granter *virtualNode, j *lagJob, ticket string) error {
	at := granter
	for elapsed := time.Duration(0); ; {
		step := min(lagRenewInterval, j.duration-elapsed)
		if err := ctxtime.Sleep(ctx, step); err != nil {
			return err
		}
		elapsed += step
		if at == granter && elapsed > j.moveAt && granter.peer.hasJob(j.id) {
			at = granter.peer
			w.logf("the worker of %s moves to %s", j, at)
		}
		if elapsed == j.duration {
			return w.complete(at, j, ticket)
		}
		if _, err := at.tasks.Dispatcher.Renew(ctx, ticket, leaseTTL, -1); err != nil {
			return w.unlessExcused(j, fmt.Errorf("renew %s at %s: %w", j, at, err))
		}
	}
}

func (w *lagWalk) complete(n *virtualNode, j *lagJob, ticket string) error {
	w.mu.Lock()
	if j.completedAt.IsZero() {
		j.completedAt = time.Now()
	}
	w.mu.Unlock()
	w.logf("complete %s at %s", j, n)
	if _, err := n.sendOutput(j.programJob, ticket); err != nil {
		return w.unlessExcused(j, fmt.Errorf("complete %s at %s: %w", j, n, err))
	}
	return nil
}

// unlessExcused returns err, or nil if err says that the lease of an excused job has ended.
func (w *lagWalk) unlessExcused(j *lagJob, err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if j.isExcused && jobs.CodeOf(err) == jobs.CodeLeaseEnded {
		return nil
	}
	return err
}

// hasJob reports whether the job is in effect at n. Any goroutine may call it.
func (n *virtualNode) hasJob(id jobs.ID) bool {
	_, ok, err := n.store.Job(n.p.ctx, id)
	return ok && err == nil
}
