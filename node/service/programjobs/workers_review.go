package programjobs

import (
	"context"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// This file reviews the records periodically. For a throttled worker it looks for a witness: another worker's success
// which shows that the jobs are not at fault.

// reviewsPerStep bounds the queries of reviewRecords, and reviewSamples the jobs that each reads.
const (
	reviewsPerStep = 4
	reviewSamples  = 50
)

// isWitness reports whether the success of a completed job confirms the streak of the record with this key. leasedAt is
// the start of the newest lease that the job's worker holds.
func isWitness(task *jobs.Task, leasedAt time.Time, key recordKey, s *streak) bool {
	try := task.LastTry()
	if try.Error != "" || try.Worker == key.worker || !try.End().After(s.since) {
		return false
	}

	// The jobs with one label, such as one Celery task, may fail on every worker.
	hasOtherLabel := s.label != "" && task.Tags.Label != s.label
	if hasOtherLabel || runnerTag(task) != key.run {
		return false
	}

	// A worker that is shutting down still completes its old jobs, which is no evidence about the jobs that wait.
	return laterTime(try.At, leasedAt).After(s.since)
}

// reviewRecords deletes the old records, and looks for the witnesses of a few others.
func (ws *Workers) reviewRecords(ctx context.Context) error {
	programs, err := ws.catalog.Programs(ctx)
	if err != nil {
		return err
	}

	for key, s := range ws.beginReview(programs) {
		if err := ws.reviewStreak(ctx, key, &s); err != nil {
			return err
		}
	}
	return nil
}

// beginReview deletes the old records, and returns a few streaks that lack a witness.
func (ws *Workers) beginReview(programs registry.Programs) map[recordKey]streak {
	now, due := ws.now(), map[recordKey]streak{}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	maps.DeleteFunc(ws.declined, func(_ workerKey, d declinedJob) bool { return d.isExpired(now) })

	for key, r := range ws.records { // in random order
		if now.Sub(r.at).Abs() > recordTTL {
			ws.recordUsage.Release(r.caller)
			delete(ws.records, key)
			continue
		}
		if r.isHealthy() {
			continue
		}

		if p := programs.Serving(key.kind); p != nil {
			r.onHandler(p.Kind())
		}
		if r.needsReview(now) && len(due) < reviewsPerStep {
			r.onReview(now)
			due[key] = r.streak
		}
	}
	return due
}

// findWitness returns the worker of a witness among the jobs that match filter, or "". It reads the store, because other
// workers may report to the peer.
func (ws *Workers) findWitness(ctx context.Context, filter jobs.Filter, key recordKey, s *streak) (worker string, _ error) {
	completed, err := ws.browser.LastEnded(ctx, filter, jobs.StateCompleted, reviewSamples)
	if err != nil {
		return "", err
	}

	// Leases are costly to read, and matter only if a new one would make some job a witness.
	now := ws.taskTable.LeaseTime()
	if !slices.ContainsFunc(completed, func(t jobs.Task) bool { return isWitness(&t, now, key, s) }) {
		return "", nil
	}

	leasedAt := map[string]time.Time{}
	err = ws.taskTable.EachLease(ctx, func(_, _ string, t *jobs.Task) { leasedAt[t.Worker] = laterTime(leasedAt[t.Worker], t.Since) })
	for _, t := range completed {
		if other := t.LastTry().Worker; isWitness(&t, leasedAt[other], key, s) {
			return other, err
		}
	}
	return "", err
}

// reviewStreak confirms a streak if it has a witness.
func (ws *Workers) reviewStreak(ctx context.Context, key recordKey, s *streak) error {
	filter := jobs.Filter{Owner: key.owner, Kind: key.kind, Run: key.run}
	other, err := ws.findWitness(ctx, filter, key, s)
	if err != nil || other == "" {
		return err
	}

	// With mostly bad inputs that worker fails often too, but perhaps at the peer, so that it has no record here.
	failed, err := ws.browser.LastEnded(ctx, filter, jobs.StateFailed, reviewSamples)
	if err != nil {
		return err
	}
	failures := 0
	for k := range failed {
		if try := failed[k].LastTry(); try.Worker == other && try.End().After(s.since) {
			failures++
		}
	}

	ws.confirmStreak(key, s.since, failures)
	return nil
}

// confirmStreak enters a witness, unless the streak that began at since has ended meanwhile.
func (ws *Workers) confirmStreak(key recordKey, since time.Time, witnessFailures int) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if r := ws.records[key]; r != nil && r.since.Equal(since) {
		r.onWitness(witnessFailures)
	}
}
