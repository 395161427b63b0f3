package hashjobs

import (
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/store"
)

// Report applies a worker's reports on leased hash jobs, each at the job's home if that responds. It returns a verdict
// for each, which tells the worker whether to continue the job or stop.
func (l *leaser) Report(ctx context.Context, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error) {
	if err := l.checkRungs(batch); err != nil {
		return nil, err
	}

	deadline := time.Now().Add(peerTimeout)
	forwarded, err := l.forward(ctx, deadline, w, batch)
	if err != nil {
		return nil, err
	}
	if len(forwarded) == 0 {
		return l.report(ctx, deadline, w, batch)
	}

	var rest []jobs.Report
	for i := range batch {
		if _, ok := forwarded[i]; !ok {
			rest = append(rest, batch[i])
		}
	}
	local, err := l.report(ctx, deadline, w, rest)
	if err != nil {
		return nil, err
	}

	verdicts := make([]jobs.Verdict, len(batch))
	for i := range batch {
		if v, ok := forwarded[i]; ok {
			verdicts[i] = v
		} else {
			verdicts[i], local = local[0], local[1:]
		}
	}
	return verdicts, nil
}

// report applies a worker's reports to the lease table and to the store, and waits for the peer until peerDeadline at
// most. A final value is accepted from any worker at any time. Only the holder of a valid lease may fail a job, or renew
// or release the lease. The verifier recomputes a sample of the values.
func (l *leaser) report(ctx context.Context, peerDeadline time.Time, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error) {
	if err := l.checkWorkerLimit(w); err != nil {
		return nil, err
	}

	// Even a correct value from a quarantined worker is refused, because it would have to be recomputed.
	if l.verifier.Quarantined(w) != nil {
		verdicts := make([]jobs.Verdict, len(batch))
		for i := range verdicts {
			verdicts[i] = jobs.Lost
		}
		return verdicts, nil
	}

	// For each lease that is unknown here, adopt grants a new lease or returns a verdict.
	adoptVerdicts, err := l.adopt(ctx, peerDeadline, w, batch)
	if err != nil {
		return nil, err
	}

	r := l.applyReports(w, batch)
	for i, v := range adoptVerdicts {
		r.verdicts[i] = v
	}
	if len(r.facts) == 0 {
		return r.verdicts, nil
	}

	effects, err := l.store.JobTable.Record(ctx, r.facts)
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		// A failure caused by the worker's disconnection is not an outage.
		l.hadOutage = l.hadOutage || ctx.Err() == nil
		for _, i := range r.indexes {
			l.table.NotSaved(batch[i].LeaseRef)
		}
		return nil, fmt.Errorf("store the report of worker %s: %w", w.Key(), err)
	}

	if l.resolveReports(r, effects) {
		// Before responding, store that a value must be recomputed. After an error, the worker repeats its report.
		if err := l.verifier.Save(ctx); err != nil {
			return nil, fmt.Errorf("mark a value for recomputation: %w", err)
		}
	}
	return r.verdicts, nil
}

// reportBatch is a batch of reports being committed. Each accepted report becomes a fact: a state
// change for the store to apply to the job's row.
type reportBatch struct {
	worker   string
	batch    []jobs.Report
	verdicts []jobs.Verdict
	facts    []store.Fact
	indexes  []int               // index in batch of each fact's report
	applied  []hashlease.Applied // how each such report changed the table
}

func (l *leaser) applyReports(w jobs.Worker, batch []jobs.Report) *reportBatch {
	out := &reportBatch{worker: w.Key(), batch: batch, verdicts: make([]jobs.Verdict, len(batch))}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	l.recordWorker(now, w)

	for i := range batch {
		r := &batch[i]
		a := l.table.Apply(now, w.Key(), r, l.checkpoint)
		if a.Lost {
			out.verdicts[i] = jobs.Lost
			continue
		}

		l.meter.iterations.Add(a.Gained)
		l.verifier.Sample(w.Key(), r, a.From, a.Keep)
		// The job is queued again.
		if a.Waits {
			l.wakeWorkers(1)
			if r.Kind == jobs.ReportFailure {
				l.log.Debug("attempt failed; the job will be retried", "worker", w.Key(), "job", r.ID, "err", r.Err)
			}
		}

		if a.Save {
			out.facts = append(out.facts, store.Fact{
				ID:         r.ID,
				Apply:      func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return a.Fact(r, j, at) },
				OnComplete: func(j *jobs.Job) *store.Doubt { return l.verifier.Completed(out.worker, j, a.Origin) },
			})
			out.indexes, out.applied = append(out.indexes, i), append(out.applied, a)
		}
	}
	return out
}

// resolveReports derives the verdicts from the commit, and reports whether a value must be recomputed.
func (l *leaser) resolveReports(r *reportBatch, effects []store.Effect) (needsRecompute bool) {
	done := int64(0)
	l.mu.Lock()
	for n, e := range effects {
		report, a, verdict := &r.batch[r.indexes[n]], &r.applied[n], &r.verdicts[r.indexes[n]]
		switch {
		case !e.Found, !e.Job.Purged && !report.Of(e.Job):
			// The job is gone, or its ID now belongs to a job with other data.
			*verdict = jobs.Lost
		case e.Job.Rank == jobs.Cancelled || e.Job.Purged:
			*verdict = jobs.Withdrawn
		case e.Job.Ended():
			if e.Changed && e.Job.Rank == jobs.Completed {
				done++
				l.meter.iterations.Add(e.Job.Iterations - max(a.Done, 1))
			}
		case report.Kind == jobs.ReportHandBack, report.Kind == jobs.ReportFailure:
			l.releaseLease(report.LeaseRef)
		case report.Kind == jobs.ReportValue:
			// The worker reported a final value, but the job is still open: the lease ended while the row was being rolled back.
			*verdict = jobs.Lost
		}
	}
	l.mu.Unlock()
	l.meter.completed.Add(done)

	for n, e := range effects {
		report := &r.batch[r.indexes[n]]
		if report.Kind == jobs.ReportValue && e.Found && !e.Changed && report.Of(e.Job) && e.Job.Rank == jobs.Completed && !e.Job.Purged && e.Job.Result != report.Progress.Value {
			l.verifier.Alarm(e.Job.ID, "worker "+r.worker+" reported a value that differs from the stored one")
			l.log.Error("two different values for one job: the first is kept until it is recomputed", "job", e.Job.ID, "worker", r.worker)
			l.verifier.Dispute(e.Job.ID, l.verifier.ValueClaims(r.worker, report, r.applied[n].Origin)...)
			needsRecompute = true
		}
	}
	return needsRecompute
}

// releaseLease ends a lease early and requeues the job. l.mu must be held.
func (l *leaser) releaseLease(ref jobs.LeaseRef) {
	if l.table.HandBack(ref) {
		l.wakeWorkers(1)
	}
}
