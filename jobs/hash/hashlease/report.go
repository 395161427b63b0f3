package hashlease

import (
	"time"

	"workmanager/jobs"
)

// A worker reports progress (Done iterations and the hash there), the final value, a failure or a hand-back (a
// release of the lease). A rung is a checkpoint that the job keeps for verification; rungs are numbered from 0.

// Applied is the outcome of a hash worker's report in the lease table, and the caller's next steps.
type Applied struct {
	Lost  bool // the lease is not valid, so nothing changed
	Waits bool // the job is queued again, for another worker
	Save  bool // the caller must update the stored job with Fact

	// Gained is the number of iterations since the lease's last report, computed starting at From.
	// From.Done is 0 if unknown. Keep is the number of rungs that the job is to store.
	Gained uint64
	From   jobs.Progress
	Keep   uint16
	Done   uint64  // iterations of the job that were done before the report
	Origin *Origin // for a final value, how the job reached the start of the lease; nil if it started at v1

	known                       bool   // the table has the job
	attempts, restarts, retries uint32 // counts of leases, of rollbacks of a wrong checkpoint, and of retries
	checkpoint                  jobs.Progress
	keptFrom                    int // number of the first rung in kept
	kept                        jobs.Rungs
}

// Origin records which workers computed a chain before the current lease. Trail lists the segments that they
// reported. Start is the position at which the current lease began; Start.Done is 0 if that is unknown.
type Origin struct {
	Trail []Claim
	Start jobs.Progress
}

// Apply applies a worker's report to the table. Progress is saved at most once
// per interval, when the job is handed back, and with the rungs of a remote worker.
func (t *Table) Apply(now time.Time, worker string, r *jobs.Report, interval time.Duration) Applied {
	var a Applied
	e, held := t.entries[r.ID], t.held(r.LeaseRef)
	if held != nil && held.holder != worker && r.Kind != jobs.ReportValue {
		return Applied{Lost: true} // a fence is easy to guess, so it does not prove who holds the lease
	}

	if e != nil {
		a = Applied{
			Done: t.Done(r.ID), Keep: e.keep, known: true, attempts: e.attempts, restarts: e.restarts, retries: e.retries,
			keptFrom: e.keptFrom, kept: e.kept,
		}
	}

	switch r.Kind {
	case jobs.ReportValue:
		t.applyValue(now, worker, r, &a)
	case jobs.ReportFailure:
		if held == nil {
			return Applied{Lost: true}
		}
		a.Waits = t.Failed(now, r.LeaseRef, jobs.MaxFailures)
		a.Save = !a.Waits
	default:
		if held == nil {
			return Applied{Lost: true}
		}

		a.From, _ = t.Reached(r.LeaseRef)
		t.Renew(now, r.LeaseRef, r.Progress, r.Rate)
		t.Keep(r.LeaseRef, r.RungsFrom, r.Rungs)
		a.Gained = t.Done(r.ID) - a.Done
		if a.Gained == 0 {
			a.From = jobs.Progress{}
		}

		// A remote worker sends each rung once while it runs, and may outlive this table.
		hasRemoteRungs := len(r.Rungs) > 0 && held.ttl > 0
		if r.Kind == jobs.ReportHandBack || hasRemoteRungs {
			interval = 0
		}
		if a.checkpoint, a.Save = t.Due(now, r.LeaseRef, interval); !a.Save && r.Kind == jobs.ReportHandBack {
			a.Waits = t.HandBack(r.LeaseRef)
		}
	}

	return a
}

// applyValue is Apply for a value, which is accepted from any worker.
func (t *Table) applyValue(now time.Time, worker string, r *jobs.Report, a *Applied) {
	reached, isValid := t.Reached(r.LeaseRef) // isValid: the lease has not ended
	if !isValid && t.RolledBack(r.ID) {       // the value may have been computed from an untrusted checkpoint
		*a = Applied{Lost: true}
		return
	}
	a.Save = true
	if e := t.entries[r.ID]; e != nil && e.holder == worker { // keep the lease while the value is written
		t.Renew(now, r.LeaseRef, reached, r.Rate)
	}
	if e := t.entries[r.ID]; isValid && e.v1 == r.V1 && e.iterations == r.Iterations { // the report is for the leased chain
		a.From = reached
	}
	if trail, start := t.Trail(r.LeaseRef, worker); start.Done != 1 {
		a.Origin = &Origin{trail, start}
	}
}

// Fact returns a job's row with the report applied, and whether the row changed.
func (a *Applied) Fact(r *jobs.Report, j jobs.Job, now func() time.Time) (jobs.Job, bool) {
	switch {
	case r.Kind == jobs.ReportFailure && j.Retries != a.retries: // the job has since failed and been retried
		return j, false
	case r.Kind != jobs.ReportFailure && (!r.Of(j) || a.known && j.Restarts > a.restarts): // a rollback invalidates earlier leases
		return j, false
	}

	j.Attempts = max(j.Attempts, a.attempts)
	changed := false
	switch r.Kind {
	case jobs.ReportFailure:
		return j.Fail(r.Err, now())
	case jobs.ReportValue:
		j, changed = j.Complete(r.Progress.Value, now())
	default:
		j, changed = j.Advance(a.checkpoint)
	}

	if changed && len(a.kept)+len(r.Rungs) > 0 {
		j, _ = j.AddRungs(a.keptFrom, a.kept)
		j, _ = j.AddRungs(r.RungsFrom, r.Rungs.First(jobs.RungsBy(j.Iterations, int(j.Keep), r.Progress.Done)-r.RungsFrom))
	}

	return j, changed
}
