package tasks

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
)

// This file detects a broken worker: a worker whose failed program jobs then succeed on other workers.

const (
	// maxStrikes is how many failures in a row must pass on other workers before a worker is set aside:
	// given similar jobs only if no other worker is active.
	maxStrikes = 3
	// setAsideTime is how long a record counts after its last failure.
	setAsideTime = 10 * time.Minute
	// maxPending bounds record.pending, and reviewsPerStep bounds the jobs read per reviewFailures.
	maxPending     = 8
	reviewsPerStep = 32
)

// recordKey identifies a worker and a group of similar jobs. The run is included because a kind (a
// program's name, such as python3) covers unrelated scripts.
type recordKey struct{ worker, owner, kind, run string }

func keyOf(worker, owner, kind string, task *jobs.Task) recordKey {
	return recordKey{worker, owner, kind, task.Tags.Run}
}

// record has a worker's failures at this node since the worker's last success.
type record struct {
	pending []jobs.ID // failed here, and may still pass elsewhere
	strikes int       // failed here, and passed elsewhere
	at      time.Time // of the last failure or strike
	caller  string    // whose share of maxWorkers the record uses
}

// deleteRecord is called with t.mu held.
func (t *Tasks) deleteRecord(key recordKey) {
	if r := t.records[key]; r != nil {
		t.recordUsage.Release(r.caller)
		delete(t.records, key)
	}
}

// recordOutcomes clears a worker's record on a success, and adds failures that await a retry (phase Paused).
func (t *Tasks) recordOutcomes(caller string, outcomes []jobs.Outcome) {
	now := t.cfg.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range outcomes {
		o := &outcomes[i]
		if o.Err != nil || o.Existed || o.Task == nil || len(o.Task.Tries) == 0 {
			continue
		}
		if o.Task.Snoozed || o.Task.Phase == jobs.Ready || o.Task.Phase == jobs.Leased { // the report added no try
			continue
		}
		last := o.Task.Tries[len(o.Task.Tries)-1]
		if o.Task.IsRun(last.Worker) { // the worker is the submitting "workmanager run", which chooses its own jobs
			continue
		}
		key := keyOf(last.Worker, o.Job.Owner, o.Job.Kind, o.Task)
		r := t.records[key]
		switch {
		case last.Error == "":
			t.deleteRecord(key)
		case o.Task.Phase != jobs.Paused:
		case r == nil:
			if t.recordUsage.Acquire(maxWorkers, caller) {
				t.records[key] = &record{pending: []jobs.ID{o.Job.ID}, at: now, caller: caller}
			}
		default:
			if r.at = now; len(r.pending) < maxPending && !slices.Contains(r.pending, o.Job.ID) {
				r.pending = append(r.pending, o.Job.ID)
			}
		}
	}
}

// reviewFailures turns the pending failures that have passed elsewhere into strikes. The store is
// read because the other worker may report to the other node.
func (t *Tasks) reviewFailures(ctx context.Context) error {
	now, sample, n := t.cfg.Now(), map[recordKey][]jobs.ID{}, 0
	t.mu.Lock()
	for key, r := range t.records { // in random order
		if now.Sub(r.at).Abs() > setAsideTime {
			t.deleteRecord(key)
		} else if n < reviewsPerStep && len(r.pending) > 0 {
			sample[key], n = slices.Clone(r.pending), n+len(r.pending)
		}
	}
	t.mu.Unlock()
	for key, ids := range sample {
		for _, id := range ids {
			j, found, err := t.cfg.Store.Job(ctx, id)
			if err != nil {
				return err
			}
			if found && !j.Ended() {
				continue
			}
			task, _, err := t.cfg.Store.Task(ctx, id)
			if err != nil {
				return err
			}
			hasPassed := j.Rank == jobs.Completed && len(task.Tries) > 0 && !task.FailedAt(key.worker) // the last try was elsewhere
			if t.resolve(key, id, hasPassed, now) {
				t.cfg.Log.Warn("worker set aside: its failed jobs pass on other workers", "worker", key.worker, "kind", key.kind, "for", setAsideTime)
			}
		}
	}
	return nil
}

// resolve removes a pending job from a record, and reports whether the worker is now set aside.
func (t *Tasks) resolve(key recordKey, id jobs.ID, hasPassed bool, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[key]
	if r == nil {
		return false
	}
	r.pending = slices.DeleteFunc(r.pending, func(other jobs.ID) bool { return other == id })
	if hasPassed {
		r.strikes, r.at = r.strikes+1, now
	} else if r.strikes == 0 && len(r.pending) == 0 { // the jobs were at fault
		t.deleteRecord(key)
	}
	return hasPassed && r.strikes == maxStrikes
}

// SetAside returns how many workers this node has set aside for a kind that still has open jobs.
func (t *Tasks) SetAside() int {
	workers := map[string]bool{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, r := range t.records {
		if r.strikes >= maxStrikes && t.cfg.Store.Kind(key.kind).Queued > 0 {
			workers[key.worker] = true
		}
	}
	return len(workers)
}
