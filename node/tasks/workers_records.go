package tasks

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
)

// This file detects a broken worker: a worker whose failed program jobs then succeed on other workers. Failed jobs
// also succeed elsewhere after an outage of something that all workers need, so failures count only if other workers
// were succeeding between them.

const (
	// maxStrikes is the number of strikes (see countStrikes) at which a worker is set aside: given similar
	// jobs only if no other worker is active.
	maxStrikes = 3
	// setAsideTime is how long a record counts after its last failure.
	setAsideTime = 10 * time.Minute
	// maxFailures bounds record.failures, and reviewsPerStep bounds the jobs read per reviewFailures.
	maxFailures    = 8
	reviewsPerStep = 32
	// successSamples is the number of recently completed jobs that are read to find out when other workers were succeeding.
	successSamples = 50
)

// recordKey identifies a worker and a group of similar jobs. The run is included because a kind such as
// python3 covers unrelated scripts.
type recordKey struct{ worker, owner, kind, run string }

func recordKeyOf(worker, owner, kind string, task *jobs.Task) recordKey {
	return recordKey{worker, owner, kind, task.Tags.Run}
}

// record has a worker's failures at this node since the worker's last success.
type record struct {
	failures []failure // oldest first
	strikes  int       // the highest result of countStrikes
	at       time.Time // time of the last failure or strike
	caller   string    // the caller whose quota of maxWorkers the record counts against
}

// failure is a failed attempt of a job that had a retry left.
type failure struct {
	id          jobs.ID
	state       failureState
	start, end  time.Time
	lastSuccess time.Time // the latest known start of a successful attempt on another worker, no later than the field end
}

// failureState is what became of the job of a failure.
type failureState int

const (
	unreviewed failureState = iota
	stillOpen
	passedElsewhere
	notWorkerFault // the job did not succeed, or succeeded on a worker where it had failed too
)

// add adds a failure, unless the record already has one for the job. A full record drops the failure that follows its
// predecessor most closely, since failures at the same time are a single strike.
func (r *record) add(f failure) {
	if slices.ContainsFunc(r.failures, func(o failure) bool { return o.id == f.id }) {
		return
	}
	r.failures = append(r.failures, f)
	if len(r.failures) <= maxFailures {
		return
	}
	gap := func(i int) time.Duration { return r.failures[i].end.Sub(r.failures[i-1].end) }
	closest := 1
	for i := 2; i < len(r.failures); i++ {
		if gap(i) <= gap(closest) {
			closest = i
		}
	}
	r.failures = slices.Delete(r.failures, closest, closest+1)
}

// countStrikes counts the failures whose jobs passed elsewhere. After the first, a failure counts only if
// both its attempt and a successful one on another worker began since the previous strike. So an outage, in
// which no worker succeeds, is one strike.
func (r *record) countStrikes() (strikes int) {
	var previous time.Time
	for _, f := range r.failures {
		if f.state != passedElsewhere {
			continue
		}
		isSeparate := f.lastSuccess.After(previous) && !f.start.Before(previous)
		if strikes == 0 || isSeparate {
			strikes++
			previous = f.end
		}
	}
	return strikes
}

// deleteRecord removes a worker's failure record. ws.mu must be held.
func (ws *Workers) deleteRecord(key recordKey) {
	if r := ws.records[key]; r != nil {
		ws.recordUsage.Release(r.caller)
		delete(ws.records, key)
	}
}

// recordOutcomes clears a worker's record on a success, and adds failures that await a retry (phase Paused).
func (ws *Workers) recordOutcomes(ctx context.Context, outcomes []jobs.Outcome) {
	now, caller := ws.now(), callerOf(ctx)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for i := range outcomes {
		o := &outcomes[i]
		if o.Err != nil || o.Existed || o.Task == nil || len(o.Task.Tries) == 0 {
			continue
		}
		if o.Task.Attempt > jobs.SuspectLosses && o.Task.Phase != jobs.Leased {
			ws.suspects.release(o.Job.ID)
		}
		isQueued := o.Task.Phase == jobs.Ready || o.Task.Phase == jobs.Held
		if o.Task.Snoozed || isQueued || o.Task.Phase == jobs.Leased { // the report added no entry to Task.Tries
			continue
		}
		last := o.Task.Tries[len(o.Task.Tries)-1]
		if o.Task.IsRun(last.Worker) { // the worker is the submitting "workmanager run", which chooses its own jobs
			continue
		}
		if jobs.IsFleetWorker(ctx) {
			ws.recordFleetAttempt(&last, now)
		}
		key := recordKeyOf(last.Worker, o.Job.Owner, o.Job.Kind, o.Task)
		r, failed := ws.records[key], failure{id: o.Job.ID, start: last.At, end: last.End()}
		switch {
		case last.Error == "":
			ws.deleteRecord(key)
		case o.Task.Phase != jobs.Paused:
		case r == nil:
			if ws.recordUsage.Acquire(maxWorkers, caller) {
				ws.records[key] = &record{failures: []failure{failed}, at: now, caller: caller}
			}
		default:
			r.at = now
			r.add(failed)
		}
	}
}

// reviewFailures finds out which failures count as strikes. The store is read because the other workers
// may report to the other node.
func (ws *Workers) reviewFailures(ctx context.Context) error {
	for key, failures := range ws.sampleFailures() {
		needsSuccesses := false
		for i := range failures {
			f := &failures[i]
			needsSuccesses = needsSuccesses || f.state == unreviewed
			if err := ws.reviewFailure(ctx, key.worker, f); err != nil {
				return err
			}
			needsSuccesses = needsSuccesses || f.state == passedElsewhere
		}
		var successes []time.Time
		if needsSuccesses {
			var err error
			if successes, err = ws.otherWorkerSuccesses(ctx, key); err != nil {
				return err
			}
		}
		if ws.applyReview(key, failures, successes) {
			ws.log.Warn("worker set aside: its failed jobs pass on other workers", "worker", key.worker, "kind", key.kind, "for", setAsideTime)
		}
	}
	return nil
}

// sampleFailures deletes the old records, and returns about reviewsPerStep of the failures whose jobs were
// open at the last review.
func (ws *Workers) sampleFailures() map[recordKey][]failure {
	now, sample, n := ws.now(), map[recordKey][]failure{}, 0
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for key, r := range ws.records { // in random order
		if now.Sub(r.at).Abs() > setAsideTime {
			ws.deleteRecord(key)
			continue
		}
		if n >= reviewsPerStep {
			continue
		}
		for _, f := range r.failures {
			if f.state != passedElsewhere {
				sample[key] = append(sample[key], f)
				n++
			}
		}
	}
	return sample
}

// reviewFailure updates the state of a worker's failure from its job.
func (ws *Workers) reviewFailure(ctx context.Context, worker string, f *failure) error {
	j, found, err := ws.taskTable.Job(ctx, f.id)
	if err != nil {
		return err
	}
	if found && !j.Ended() {
		f.state = stillOpen
		return nil
	}
	task, _, err := ws.taskTable.Task(ctx, f.id)
	if err != nil {
		return err
	}
	f.state = notWorkerFault
	last := task.LastTry()
	hasFailedThereToo := slices.ContainsFunc(task.Tries, func(try jobs.Try) bool {
		return try.Worker == last.Worker && try.Error != "" && !try.Lost
	})
	if j.Rank == jobs.Completed && len(task.Tries) > 0 && last.Worker != worker && !hasFailedThereToo {
		f.state = passedElsewhere
	}
	return nil
}

// otherWorkerSuccesses returns when the latest successful attempts of other workers at similar jobs began.
func (ws *Workers) otherWorkerSuccesses(ctx context.Context, key recordKey) (starts []time.Time, _ error) {
	latest, err := ws.browser.Latest(ctx, jobs.Filter{Owner: key.owner, Kind: key.kind, Run: key.run}, jobs.StateCompleted, successSamples)
	for i := range latest {
		if try := latest[i].LastTry(); try.Error == "" && try.Worker != key.worker {
			starts = append(starts, try.At)
		}
	}
	return starts, err
}

// applyReview enters reviewed failures and other workers' successes in a record, and reports whether that sets
// the worker aside.
func (ws *Workers) applyReview(key recordKey, reviewed []failure, successes []time.Time) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	r := ws.records[key]
	if r == nil {
		return false
	}
	for i := range r.failures {
		f := &r.failures[i]
		if k := slices.IndexFunc(reviewed, func(o failure) bool { return o.id == f.id }); k >= 0 {
			f.state = reviewed[k].state
		}
		for _, start := range successes {
			if start.After(f.lastSuccess) && !start.After(f.end) {
				f.lastSuccess = start
			}
		}
	}
	r.failures = slices.DeleteFunc(r.failures, func(f failure) bool { return f.state == notWorkerFault })
	before := r.strikes
	r.strikes = max(before, r.countStrikes())
	if r.strikes > before {
		r.at = ws.now()
	}
	if r.strikes == 0 && len(r.failures) == 0 { // the worker was not at fault
		ws.deleteRecord(key)
	}
	return before < maxStrikes && r.strikes >= maxStrikes
}

// SetAside returns how many workers this node has set aside for a kind that still has open jobs.
func (ws *Workers) SetAside() int {
	workers := map[string]bool{}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for key, r := range ws.records {
		if r.strikes >= maxStrikes && ws.taskTable.Kind(key.kind).Queued > 0 {
			workers[key.worker] = true
		}
	}
	return len(workers)
}
