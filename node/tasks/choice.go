package tasks

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
)

const (
	// activeWindow is how long a worker counts as active after a request or a lease. A failed job
	// is reserved for inactive workers no longer than this.
	activeWindow = 10 * time.Second
	// maxDeferral is how long a failed job is reserved for a better-ranked active worker.
	maxDeferral = 10 * time.Minute
	// holdersInterval is how long the list of the workers that hold leases is cached.
	holdersInterval = time.Second
)

// rank orders the workers for a program job, the most promising first, so a retry goes to a worker likely
// to succeed. A "workmanager run" that submitted the job counts as a worker too. Unrelated to jobs.Rank.
type rank int

const (
	rankSubmitter rank = iota // the run that submitted the job, if this is the last attempt
	rankHealthy
	rankFailing  // the worker's latest attempts at similar jobs have failed
	rankSetAside // and the same jobs have succeeded on other workers
	rankTried    // the worker has failed at this job
)

// chooser decides which ready jobs a worker leaves to others, during one search for a job.
type chooser struct {
	tasks     *Tasks
	worker    string
	now       time.Time
	hasOthers bool // other workers ask for the same jobs

	verdicts map[string]bool     // for jobs without failures, by run
	offers   map[workerKey]offer // nil until needed
}

// prefersOther reports whether a job is kept for a worker of a better rank. If the store cannot be
// read, the result is false, and the lease then returns the error.
func (c *chooser) prefersOther(ctx context.Context, id jobs.ID, task *jobs.Task) bool {
	t, tries, now := c.tasks, task.RecentTries(), c.tasks.cfg.Store.LeaseTime()
	var age time.Duration // since the last attempt, which may have the time of the peer's clock
	if len(tries) > 0 {
		age = now.Sub(tries[len(tries)-1].End()).Abs()
	}
	if last := len(task.Tries) - 1; c.hasOthers && task.FailedAt(c.worker) && now.Sub(task.Tries[last].End()).Abs() < activeWindow {
		return true
	}
	isRetry := task.Failures > 0 && len(tries) > 0 && age < maxDeferral
	if !isRetry && !t.isSetAside(c.worker, task.Tags.Run) {
		return false
	}
	verdict, isKnown := c.verdicts[task.Tags.Run]
	if isKnown && !isRetry {
		return verdict
	}
	j, found, err := t.cfg.Store.Job(ctx, id)
	if err != nil || !found {
		return false
	}
	own := t.rankOf(c.worker, &j, task)
	verdict = (isRetry || own == rankSetAside) && c.bestRank(ctx, &j, task, isRetry && age < activeWindow) < own
	if !isRetry && task.Tags.Run != "" { // the jobs of a run have one kind and owner
		if c.verdicts == nil {
			c.verdicts = map[string]bool{}
		}
		c.verdicts[task.Tags.Run] = verdict
	}
	return verdict
}

// hasFailedAndMustWait reports whether a submitter has already failed at a job and another worker
// should try first.
func (t *Tasks) hasFailedAndMustWait(ctx context.Context, worker string, v *jobs.View) bool {
	c := chooser{tasks: t, worker: worker, now: t.cfg.Now()}
	return v.Task != nil && !v.Leased && t.rankOf(worker, &v.Job, v.Task) == rankTried && c.prefersOther(ctx, v.ID, v.Task)
}

// bestRank returns the best rank among the workers able to take a job. Idle workers count only with
// includeIdle.
func (c *chooser) bestRank(ctx context.Context, j *jobs.Job, task *jobs.Task, includeIdle bool) rank {
	t, best := c.tasks, rankTried
	for _, v := range t.cfg.Store.Invocations().All {
		if v.Owner != j.Owner || v.Run != task.Tags.Run || v.Slots == 0 || !v.IsLive(c.now) || t.cfg.Workers.IsQuarantined(v.Worker) {
			continue
		}
		r := t.rankOf(v.Worker, j, task)
		if r < rankSetAside && task.Failures > 0 && task.Failures >= task.Retries {
			return rankSubmitter
		}
		best = min(best, r)
	}
	programs, err := t.Programs(ctx)
	if err != nil {
		return best
	}
	program, needs := programs.Find(j.Kind), task.Needs
	if program != nil {
		needs = program.NeedsOf(needs)
	}
	if c.offers == nil {
		c.offers = t.allOffers()
		t.refreshHolders(ctx, c.now)
	}
	for a, o := range c.offers {
		if best > rankHealthy && canRun(o.has, needs) && a.accepts(j.Kind, j.Owner, program != nil) && (includeIdle || t.isActive(a.worker, c.now)) && !t.cfg.Workers.IsBarred(a.worker) {
			best = min(best, t.rankOf(a.worker, j, task))
		}
	}
	return best
}

// rankOf ignores attempts whose lease was lost. A strike is a job that failed on the worker and passed elsewhere.
func (t *Tasks) rankOf(worker string, j *jobs.Job, task *jobs.Task) rank {
	if slices.ContainsFunc(task.RecentTries(), func(try jobs.Try) bool { return try.Worker == worker && !try.Lost }) {
		return rankTried
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch r := t.records[keyOf(worker, j, task)]; {
	case r == nil:
		return rankHealthy
	case r.strikes < maxStrikes:
		return rankFailing
	}
	return rankSetAside
}

// isSetAside reports whether a worker has rankSetAside for any jobs of a run ("" for jobs without a run).
func (t *Tasks) isSetAside(worker, run string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, r := range t.records {
		if r.strikes >= maxStrikes && key.worker == worker && key.run == run {
			return true
		}
	}
	return false
}

func (t *Tasks) isActive(worker string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return now.Sub(t.busy[worker]) < activeWindow || now.Sub(t.holders[worker]) < activeWindow
}

// refreshHolders records the current lease holders, at most once per holdersInterval.
func (t *Tasks) refreshHolders(ctx context.Context, now time.Time) {
	t.mu.Lock()
	isFresh := now.Sub(t.holdersAt).Abs() < holdersInterval
	t.mu.Unlock()
	if isFresh {
		return
	}
	running, err := t.cfg.Store.Running(ctx)
	if err != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.holdersAt = now
	maps.DeleteFunc(t.holders, func(_ string, at time.Time) bool { return now.Sub(at).Abs() >= activeWindow })
	for _, ofKind := range running {
		for _, r := range ofKind {
			t.holders[r.Worker] = now
		}
	}
}

const maxExclusions = 5

// Exclusions returns a sentence for each matching worker that is quarantined or set aside.
func (t *Tasks) Exclusions(j jobs.Job, task *jobs.Task, registered bool) []string {
	var sentences []string
	for _, worker := range t.Workers(j.Kind, j.Owner, registered) {
		switch {
		case t.cfg.Workers.IsQuarantined(worker):
			sentences = append(sentences, fmt.Sprintf("Worker %s is quarantined and gets no jobs; to undo that, run 'workmanager quarantine lift %[1]s'.", worker))
		case t.rankOf(worker, &j, task) == rankSetAside:
			sentences = append(sentences, fmt.Sprintf("Worker %s is set aside: its failed %s jobs passed elsewhere, so it gets such jobs only if no other worker is active.", worker, j.Kind))
		}
	}
	return sentences[:min(len(sentences), maxExclusions)]
}
