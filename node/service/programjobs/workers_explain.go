package programjobs

import (
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/internal/shellwords"
)

// maxExclusions bounds the sentences that Exclusions returns.
const maxExclusions = 5

// Exclusions returns a sentence for each matching worker that is quarantined or throttled.
func (ws *Workers) Exclusions(ctx context.Context, j jobs.Job, task *jobs.Task, registered bool) []string {
	var sentences []string
	ready := &store.ReadyJob{ID: j.ID, Kind: j.Kind, Owner: j.Owner, Task: *task, CreatedAt: j.CreatedAt}
	c := chooser{workers: ws, now: ws.now()}
	for _, worker := range ws.Names(j.Kind, j.Owner, task.Tags.Run, registered) {
		r, isThrottled := c.throttleOf(ctx, worker, ready)
		switch {
		case ws.roster.IsQuarantined(worker):
			arg := shellwords.PlainOr(worker, "WORKER")
			sentences = append(sentences, fmt.Sprintf("Worker %s is quarantined and gets no jobs; to undo that, run 'workmanager quarantine lift %s'.", worker, arg))
		case isThrottled:
			failed := jobs.Plural(r.failures, j.Kind+" job")
			sentences = append(sentences, fmt.Sprintf("Worker %s is throttled: it has failed %s in a row, so it gets only one now and then, until one succeeds.", worker, failed))
		}
	}
	return sentences[:min(len(sentences), maxExclusions)]
}

// Reservation returns an idle worker that leaves the retry of a ready job to others, and for how long at most it will
// still do so. The worker is "" if there is none.
func (ws *Workers) Reservation(ctx context.Context, j jobs.Job, task *jobs.Task, registered bool) (worker string, left time.Duration) {
	ready := &store.ReadyJob{ID: j.ID, Kind: j.Kind, Owner: j.Owner, Task: *task, CreatedAt: j.CreatedAt}
	c := chooser{workers: ws, now: ws.now()}
	if !c.isRetry(task) {
		return "", 0
	}

	ws.refreshHolders(ctx, c.now)
	for a := range ws.allOffers() {
		if !a.accepts(j.Kind, j.Owner, registered) || !a.acceptsRun(task.Tags.Run) || !ws.hasFreeSlot(a) {
			continue
		}
		if c.judgeProbe(ctx, a.worker, ready) == noProbe { // see Exclusions
			continue
		}

		c.queue = &jobFilter{kind: a.kind, owner: a.owner}
		wait := c.deferral(ready) - c.readyFor(task)
		isFirst := worker == "" || wait < left
		if wait > 0 && isFirst && c.prefersOther(ctx, a.worker, ready) {
			worker, left = a.worker, wait
		}
	}
	return worker, left
}

// hasFreeSlot reports whether a worker is asking this node for a job, or holds no lease.
func (ws *Workers) hasFreeSlot(a workerKey) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.requests[a] > 0 || ws.holders.running[a.worker] == 0
}
