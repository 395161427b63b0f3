package sim

import (
	"slices"
	"time"

	"workmanager/jobs"
)

// This file simulates scheduled jobs, snoozes, retry delays and the feed of ended jobs. The simulated workers that
// delay jobs, and the client that reads that feed, run only with the real store. They take their random numbers from
// programWorld.delayRNG, so that a seed has the same faults with and without them.

// requestedDelay is a delay that a worker has requested for the attempt that it ended.
type requestedDelay struct {
	attempt, revision int
	node              string
	until             time.Time
}

// schedule gives some new jobs a start time within the next three seconds, and some a backoff between retries.
func (w *programWorld) schedule(spec *jobs.TaskSpec, now time.Time) {
	if w.delayRNG.IntN(4) == 0 {
		spec.RunAt = now.Add(time.Duration(w.delayRNG.IntN(3000)) * time.Millisecond)
	}
	if w.delayRNG.IntN(4) == 0 {
		spec.Retries, spec.MaxBackoff = 3, 2*time.Second
	}
}

// stepDelays may perform one random action at a node: it reads the feed of ended jobs, leases and delays a job, or
// checks the groups. It does nothing with the in-memory store.
func (w *programWorld) stepDelays(n *programNode) {
	s, isReal := n.rows.(*fileProgramStore)
	if !isReal || !n.up {
		return
	}
	switch w.delayRNG.IntN(12) {
	case 0:
		w.readEnded(n, s, 1+w.delayRNG.IntN(100))
	case 1:
		n.check("delay", s.ExpireLeases(ctx, s.LeaseTime()))
		w.checkDelayed(n, s)
		w.leaseAndDelay(n, s)
	case 2, 3, 4:
		w.checkGroups(n, s)
	}
}

// checkDelayed checks that no job is still delayed after it is due, and that the store counts the delayed jobs correctly.
func (w *programWorld) checkDelayed(n *programNode, s *fileProgramStore) {
	var want, got int64
	for _, j := range w.jobs {
		if r := n.row(j.id); r == nil || r.Job.Ended() {
			continue
		}
		t, _, err := s.Task(ctx, j.id)
		n.check("delay", err)
		if !t.IsDelayed() {
			continue
		}
		want++
		if !t.Due.After(n.now()) {
			w.violate("delay", j, "still delayed at %v, %v after it was due", n, n.now().Sub(t.Due))
		}
	}

	for _, k := range s.Kinds() {
		got += k.Delayed - k.Held
	}
	if got != want {
		w.violate("delay", nil, "%v counts %d delayed jobs, but has %d", n, got, want)
	}
}

// leaseAndDelay leases a ready job, checks that it was due, and snoozes or fails it with a delay.
func (w *programWorld) leaseAndDelay(n *programNode, s *fileProgramStore) {
	var before jobs.Task
	l, err := s.LeaseTask(ctx, jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Second}, func(_ jobs.ID, t *jobs.Task) bool {
		before = *t
		return w.delayRNG.IntN(3) == 0
	})
	n.check("delay", err)
	if l == nil {
		return
	}

	j, now := w.job(l.Job.ID), n.now()
	if now.Before(j.spec.RunAt) {
		w.violate("delay", j, "%v leased the job %v before its start", n, j.spec.RunAt.Sub(now))
	}
	p := j.delay
	hasSameDelay := p.attempt == before.Attempt && p.revision == before.Revision && p.node == before.By
	if hasSameDelay && l.Job.Retries == 0 && w.diskFaults() == 0 && now.Before(p.until) { // a manual retry ends a delay
		w.violate("delay", j, "%v leased the job %v before the end of its delay", n, p.until.Sub(now))
	}

	report := jobs.TaskReport{Ticket: l.Ticket, Back: true, RetryAfter: time.Duration(1+w.delayRNG.IntN(2000)) * time.Millisecond}
	if w.delayRNG.IntN(3) == 0 {
		report.Back, report.Error = false, "try later"
	}
	out, err := s.Report(ctx, []jobs.TaskReport{report})
	n.check("delay", err)
	n.check("delay", out[0].Err)

	t := out[0].Task
	isSnoozed := t.Failures == l.Task.Failures && t.IsDelayed()
	if report.Back && !isSnoozed {
		w.violate("delay", j, "a snooze left phase %d and %d failures after %d", t.Phase, t.Failures, l.Task.Failures)
	}

	j.delay = requestedDelay{t.Attempt, t.Revision, t.By, now.Add(report.RetryAfter)}
	w.stats.Delayed++
}

// readEnded reads a page of ended jobs from either node with a single cursor. After the last page the
// client must have seen each job that has ended at the node, in the state that it has there or in a later state.
func (w *programWorld) readEnded(n *programNode, s *fileProgramStore, limit int) (more bool) {
	rows, page, err := s.EndedAfter(ctx, jobs.ResultsQuery{After: w.endedCursor, Limit: limit, PeerBoot: peerBoot(n.eng)})
	n.check("ended", err)

	w.endedCursor = page.Cursor
	for i := range rows {
		j := w.job(rows[i].Job.ID)
		j.seenEnds = append(j.seenEnds, rows[i].Job)
	}
	if page.More {
		return true
	}

	for _, j := range w.jobs {
		r := n.row(j.id)
		if r == nil || !r.Job.Ended() || r.Job.Purged || w.isRetired(j) {
			continue
		}
		mayReopen := r.Job.Missing || r.Job.Retries < j.retries
		if r.Job.Rank == jobs.Failed && mayReopen {
			continue // the job may be open again at the other node
		}

		covers := func(seen jobs.Job) bool { return isAtLeast(&seen, &r.Job) }
		if !slices.ContainsFunc(j.seenEnds, covers) {
			w.violate("ended", j, "the cursor skipped the job, which is %v at %v after %d retries", r.Job.Rank, n, r.Job.Retries)
		}
	}
	return false
}
