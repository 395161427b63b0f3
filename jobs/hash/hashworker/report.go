package hashworker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
)

// Reports that come close together are sent in a batch: a call and a commit cost as much as many small
// jobs.
const (
	// batchDelay is how long a job that ends soon after a report waits for other jobs, unless nothing is
	// left to compute. An isolated job is reported at once.
	batchDelay = 25 * time.Millisecond
	// batchReports is the number of reports that ends the wait.
	batchReports = 512
	// backlogBatchDelay and backlogBatchReports apply instead while more than batchReports leases wait for a core: a
	// client with such a backlog is not waiting for each job.
	backlogBatchDelay   = 100 * time.Millisecond
	backlogBatchReports = 2048
	// minReport is the size below which a timeout does not shrink a batch, since calls would then cost more than reports.
	minReport = 64
)

// batchLimits returns how long to wait for more reports, and the number of reports that ends the wait.
func (w *worker) batchLimits() (time.Duration, int) {
	if w.waiting.Load() > batchReports {
		return backlogBatchDelay, backlogBatchReports
	}
	return batchDelay, batchReports
}

// reportLoop sends the final reports of ended leases, and renews the held leases at each heartbeat. It returns once
// the cores have stopped and everything is reported, or when the context drain is done. Calls to the Source use the
// first context (calls) while the cores run, and drain afterwards.
func (w *worker) reportLoop(calls, drain context.Context) {
	heartbeatTicker := time.NewTicker(w.cfg.HeartbeatInterval)
	defer heartbeatTicker.Stop()
	retry := backoff{rand: w.reportRand}

	hold := time.NewTimer(batchDelay)
	defer hold.Stop()
	isBatching := false // a batch was sent recently, so final reports wait for the timer hold

	var ended, renewals, batch []pendingReport // ended is bounded by maxHeld, as all leases are
	ctx, due, draining := calls, false, false  // due: a heartbeat is due; draining: the cores have stopped
	bisector := batchBisector{most: maxReport, ceiling: maxReport}
	for {
		select {
		case <-w.computed:
			ctx, draining = drain, true
			due, renewals = false, nil // every lease now has a final report
		case <-heartbeatTicker.C:
			due = !draining
		default:
		}
		if draining && drain.Err() != nil {
			w.log.Warn("leases not released in time, they will expire", "count", len(ended))
			return
		}
		ended = w.collect(ended)
		if due {
			renewals, due = w.heartbeat(renewals[:0]), false
		}
		if len(ended) == 0 && len(renewals) == 0 {
			if draining {
				return
			}
			select {
			case <-w.hasReports:
			case <-heartbeatTicker.C:
				due = true
			case <-w.computed:
			}
			continue
		}
		if _, most := w.batchLimits(); isBatching && len(renewals) == 0 && !draining && len(ended) < most {
			select {
			case <-hold.C:
				isBatching = false
			case <-w.reportNow:
				isBatching = false
			case <-heartbeatTicker.C:
				due = true
			case <-w.computed:
			}
			continue
		}

		// Renewals go first: behind a long backlog they would arrive too late.
		room := maxReportRungs
		n := countFitting(renewals, bisector.most, &room)
		m := countFitting(ended, bisector.most-n, &room)
		batch = append(append(batch[:0], renewals[:n]...), ended[:m]...)
		most := reportTimeout
		if draining {
			most = drainTimeout / 2 // leaves time for a second try
		}
		if err := w.report(ctx, batch, most); err != nil {
			if ctx.Err() == nil && retry.recordFailure() {
				w.log.Warn("reporting failed, trying again", "err", err)
			}
			switch bisector.handleRejection(err, len(batch)) {
			case retryHalf: // keep the same reports, or the bisection would never end
				continue
			case retryLast: // move on to the other reports
				if n > 0 {
					renewals = renewals[1:]
				} else {
					ended = append(ended[1:], ended[0])
				}
			case dropReport:
				w.handleRejection(batch[0], err)
				if n == 0 {
					ended = ended[1:]
				}
				renewals = renewals[n:]
				continue
			default:
				// The retry sends fresh progress, and the same final reports.
				due, renewals = len(renewals) > 0, renewals[:0]
			}
			if draining {
				_ = ctxtime.Sleep(drain, retry.next())
			} else {
				select {
				case <-w.computed:
				case <-time.After(retry.next()):
				}
			}
			continue
		}
		bisector.recordSuccess(len(batch))
		if retry.recordSuccess() {
			w.log.Info("reporting works again")
		}
		wait, _ := w.batchLimits()
		hold.Reset(wait)
		isBatching = true
		renewals = renewals[n:]
		rest := copy(ended, ended[m:])
		clear(ended[rest:])
		ended = ended[:rest]
	}
}

// batchBisector finds the report that makes a Source, perhaps of another release, reject a batch: a retry of the whole
// batch would be rejected again. A rejected batch is halved until a report is rejected alone. That report is dropped
// if another was accepted since the last drop. Otherwise it moves behind the others, because a Source that rejects
// every report is probably at fault itself.
//
// A batch that times out shrinks too: an overloaded Source would do its work again, and time out again.
type batchBisector struct {
	most    int  // maximum size of the next batch
	ceiling int  // bounds most; it falls with a timeout, and rises slowly
	taken   bool // a report was accepted since the last drop
}

// retryAction is how to continue with a batch that a Source has not accepted.
type retryAction int

const (
	retryWhole retryAction = iota // retry the batch
	retryHalf                     // retry half of the batch, at once
	retryLast                     // retry its only report after the others
	dropReport                    // drop its only report
)

// handleRejection returns the retryAction for a rejected batch of n reports.
func (s *batchBisector) handleRejection(err error, n int) retryAction {
	if errors.Is(err, context.DeadlineExceeded) && n > minReport {
		s.ceiling = max(n/4, minReport)
		s.most = s.ceiling
	}

	switch jobs.CodeOf(err) {
	case jobs.CodeInvalid, jobs.CodeMalformed, jobs.CodeTooLarge:
	default:
		return retryWhole
	}
	switch {
	case n > 1:
		s.most = n / 2
		return retryHalf
	case s.taken:
		s.taken = false
		return dropReport
	}
	return retryLast
}

// recordSuccess records that a batch of n reports was accepted.
func (s *batchBisector) recordSuccess(n int) {
	if n == s.ceiling {
		s.ceiling = min(s.ceiling+minReport/2, maxReport)
	}
	s.most = min(2*s.most, s.ceiling)
	s.taken = true
}

// handleRejection drops a lease whose report was rejected alone; the lease then expires at the job's home.
func (w *worker) handleRejection(e pendingReport, err error) {
	w.log.Error("report rejected and dropped, its lease will expire", "job", e.heldLease.lease.ID, "iterations", e.heldLease.lease.Iterations, "err", err)
	w.mu.Lock()
	if e.kind == jobs.ReportProgress {
		w.drop(e.heldLease)
	} else {
		w.remove(e.heldLease)
	}
	if len(w.all) == 0 && w.idleFrom.IsZero() {
		w.idleFrom = w.cfg.Now()
	}
	w.mu.Unlock()
	notify(w.hasRoom)
}

// countFitting returns how many entries fit in one call; the parameter most is the upper limit. room is the remaining
// budget for kept checkpoints. Each entry reduces it, and the entry that exhausts it is the last one included.
func countFitting(entries []pendingReport, most int, room *int) int {
	n := 0
	for n < min(most, len(entries)) && *room > 0 {
		*room -= entries[n].kept.Len()
		n++
	}
	return n
}

// collect appends the final reports queued by the cores to ended.
func (w *worker) collect(ended []pendingReport) []pendingReport {
	for _, c := range w.cores {
		c.mu.Lock()
		ended = append(ended, c.out...)
		clear(c.out)
		c.out = c.out[:0]
		c.mu.Unlock()
	}
	return ended
}

// heartbeat appends to renewals a progress report for every lease that has not ended. It skips a lease received less
// than a heartbeat interval ago if no core has taken it or it has at most smallSteps iterations. That skips nearly all
// tiny jobs.
func (w *worker) heartbeat(renewals []pendingReport) []pendingReport {
	now := w.cfg.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range w.all {
		c := h.core
		if now.Sub(h.since) < w.cfg.HeartbeatInterval && (c == nil || h.lease.Iterations-h.lease.Start.Done <= smallSteps) {
			continue
		}
		if c != nil {
			c.mu.Lock()
		}
		if !h.ended {
			renewals = append(renewals, pendingReport{
				heldLease: h, kind: jobs.ReportProgress, reached: h.reached, rate: h.rate, kept: h.kept.From(h.reported), keptFrom: h.keptFrom + h.reported,
			})
		}
		if c != nil {
			c.mu.Unlock()
		}
	}
	return renewals
}

// report sends batch in one call with the given timeout, and applies the verdicts. After an error nothing
// has changed, and the whole batch may be reported again.
func (w *worker) report(ctx context.Context, batch []pendingReport, timeout time.Duration) error {
	reports := make([]jobs.Report, len(batch))
	w.mu.Lock()
	for i, e := range batch {
		reports[i] = jobs.Report{LeaseRef: e.heldLease.lease.LeaseRef, V1: e.heldLease.lease.V1, Iterations: e.heldLease.lease.Iterations, Kind: e.kind, Progress: e.reached, Rate: e.rate, Err: e.err, RungsFrom: e.keptFrom, Rungs: e.kept, Ticket: e.heldLease.lease.Ticket}
	}
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	verdicts, err := w.src.Report(ctx, w.identity(), reports)
	if err != nil {
		w.recordCall(false)
		return err
	}
	if len(verdicts) != len(reports) {
		return fmt.Errorf("report %d leases: %d verdicts came back", len(reports), len(verdicts))
	}

	now := w.cfg.Now()
	w.mu.Lock()
	w.lastSuccessAt, w.failing, w.mustReport = now, false, false
	for i, e := range batch {
		if e.kind != jobs.ReportProgress {
			w.remove(e.heldLease)
		} else if verdicts[i] != jobs.Kept && e.heldLease.lease.LeaseRef == reports[i].LeaseRef {
			w.drop(e.heldLease)
		} else {
			e.heldLease.reported = e.keptFrom - e.heldLease.keptFrom + e.kept.Len()
		}
	}
	if len(w.all) == 0 && w.idleFrom.IsZero() {
		w.idleFrom = now
	}
	w.mu.Unlock()
	w.applyInstructions()
	notify(w.hasRoom)
	return nil
}

// remove deletes a lease, unless it was removed before. w.mu is held.
func (w *worker) remove(h *heldLease) {
	if h.at < 0 {
		return
	}
	if w.byJob[h.lease.ID] == h {
		delete(w.byJob, h.lease.ID)
	}
	last := len(w.all) - 1
	w.all[h.at] = w.all[last]
	w.all[h.at].at = h.at
	w.all[last] = nil
	w.all = w.all[:last]
	h.at = -1
}

// drop deletes a lease and stops the chain. A chain that has just ended is still reported. w.mu is
// held.
func (w *worker) drop(h *heldLease) {
	w.remove(h)
	if h.dropped {
		return
	}
	h.dropped = true
	if h.core == nil {
		w.work = w.work.Sub(h.remaining()) // the lease stays in ready, and is skipped by take
		return
	}
	h.core.mu.Lock()
	defer h.core.mu.Unlock()
	if !h.ended {
		h.core.stop = append(h.core.stop, h)
		h.core.hasStops.Store(true)
	}
}

// backoff spaces retries: 50 ms, doubling to 1 s, each shortened by up to a half.
type backoff struct {
	rand *rand.Rand
	n    int // failures in a row
}

const minRetry, maxRetry = 50 * time.Millisecond, time.Second

// recordFailure records a failure and reports whether it is the first in a row.
func (b *backoff) recordFailure() bool {
	b.n++
	return b.n == 1
}

// recordSuccess records a success and reports whether there were failures before it.
func (b *backoff) recordSuccess() bool {
	was := b.n
	b.n = 0
	return was > 0
}

// next returns how long to wait before the next try.
func (b *backoff) next() time.Duration {
	d := min(maxRetry, minRetry<<min(max(0, b.n-1), 10))
	return d - time.Duration(b.rand.Int64N(int64(d/2)))
}
