package hashworker

import (
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
)

// maxEmptyCalls is how many consecutive calls may return immediately without a lease before the next call is
// delayed. A Source does that after losing a job to another worker.
const maxEmptyCalls = 10

// leaseLoop takes leases whenever the worker has room. It returns nil when ctx is done or the worker has been idle for
// too long, and ErrCutOff when calls to the Source have failed for too long.
func (w *worker) leaseLoop(ctx context.Context) error {
	retry := backoff{rand: w.leaseRand}
	emptyCalls := 0 // consecutive calls that returned immediately without a lease
	for isFirst := true; ctx.Err() == nil; isFirst = false {
		capacity, room, idle := w.capacity(w.cfg.Now(), isFirst)
		if idle {
			w.log.Info("idle for too long")
			return nil
		}
		if w.isCutOff() {
			w.log.Warn("cut off for too long", "timeout", w.cfg.CutoffTimeout)
			return ErrCutOff
		}
		if !room {
			w.pause(ctx, capacityCheckInterval)
			continue
		}

		calledAt := w.cfg.Now()
		leases, err := w.src.Lease(ctx, w.identity(), capacity)
		// Add the leases even if ctx has ended meanwhile: they were granted to this worker, which must release them.
		w.add(leases)
		switch {
		case err == nil:
			w.recordCall(true)
			w.logQuarantine()
			w.applyInstructions()
			if retry.recordSuccess() {
				w.log.Info("leasing works again")
			}

			if len(leases) > 0 || w.cfg.Now().Sub(calledAt) >= minRetry {
				emptyCalls = 0
			} else if emptyCalls++; emptyCalls > maxEmptyCalls {
				_ = ctxtime.Sleep(ctx, minRetry)
			}
		case ctx.Err() == nil:
			w.recordCall(false)
			w.mu.Lock()
			w.mustReport = true
			w.mu.Unlock()

			if retry.recordFailure() {
				w.log.Warn("leasing failed, trying again", "err", err)
			}
			_ = ctxtime.Sleep(ctx, retry.next())
		}
	}

	return nil
}

// pause waits until the worker may have capacity for more leases, for at most d.
func (w *worker) pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-w.hasRoom:
	case <-t.C:
	}
}

// capacity returns how much to request from the Source, whether to request at all (room), and whether the worker has
// been idle for too long. Before the first request (isFirst), idle is always false.
//
// The worker aims to hold as much work as its available lanes can compute in prefetchTime. A lane is available
// if it is free now or will be within that time. A lane with a longer chain is not, so a worker full of long
// chains takes no leases that other workers could have.
func (w *worker) capacity(now time.Time, isFirst bool) (c jobs.Capacity, room, idle bool) {
	w.mu.Lock() // first, or a lease that moves from w.ready to a core could be counted in neither
	defer w.mu.Unlock()
	var lanes, chains int
	var wanted, have float64 // iterations that the available lanes can compute in prefetchTime, and those already leased
	for _, core := range w.cores {
		core.mu.Lock()
		lanes += core.lanes
		chains += core.load
		rate := core.rate
		if rate == 0 {
			rate = defaultRate
		}
		short := max(0, core.lanes-core.long) // the core's available lanes
		wanted += rate * prefetchTime.Seconds() * float64(short) / float64(core.lanes)
		have += float64(core.short)
		core.mu.Unlock()
	}

	have += w.work.Float()
	wait := leaseWait
	if left, ends := w.idleLeft(now.Sub(w.idleFrom)); ends && len(w.all) == 0 {
		if left <= 0 && !isFirst {
			return jobs.Capacity{}, false, true
		}
		wait = min(wait, max(left, 0))
	}
	free := lanes - chains - len(w.ready)
	c = jobs.Capacity{
		Jobs:       min(maxLease, maxHeld-len(w.all)),
		Iterations: uint64(max(1, wanted-have)),
		Wait:       wait,
	}
	// After a Lease call has failed, the worker reports the leases that it holds before it requests more. Otherwise
	// the Source might grant the worker's own jobs again, from the last known progress.
	isReported := !w.mustReport || len(w.all) == 0
	w.lowWaterMark = wanted / 2
	room = c.Jobs > 0 && isReported && (free > 0 || w.isLowOnLeases() && have < w.lowWaterMark)
	return c, room, false
}

// isLowOnLeases reports whether so few leases are ready that more may be needed. w.mu is
// held.
func (w *worker) isLowOnLeases() bool { return len(w.ready) < maxLease/2 }

// add checks new leases, hands the jobs to the cores and wakes an idle core per job.
func (w *worker) add(leases []jobs.Lease) {
	if len(leases) == 0 {
		return
	}

	var block []heldLease // leases are allocated in blocks; a small block keeps one long chain from pinning much memory
	var bad []pendingReport
	now := w.cfg.Now()

	w.mu.Lock()
	w.idleFrom = time.Time{}
	for i, l := range leases {
		if w.reuseLease(l) {
			continue
		}

		if len(block) == 0 {
			block = make([]heldLease, min(64, len(leases)-i))
		}
		h := &block[0]
		block = block[1:]
		*h = heldLease{lease: l, since: now, at: len(w.all), reached: l.Start, keptFrom: jobs.RungsBy(l.Iterations, int(l.Keep), l.Start.Done)}
		h.findNextCheckpoint()
		w.all, w.byJob[l.ID] = append(w.all, h), h

		if l.Start.Done < 1 || l.Start.Done > l.Iterations {
			// No correct value can be computed from this start position, and a retry would start there too.
			reason := fmt.Sprintf("lease starts at %d of %d iterations", l.Start.Done, l.Iterations)
			h.core, h.ended = w.cores[0], true
			bad = append(bad, pendingReport{heldLease: h, kind: jobs.ReportFailure, err: reason})
			continue
		}

		w.ready = append(w.ready, h)
		w.work = w.work.Add(h.remaining())
	}

	w.waiting.Store(int64(len(w.ready)))
	w.wake(len(leases))
	w.mu.Unlock()

	if len(bad) > 0 {
		w.cores[0].queueReports(bad...)
	}
}

// reuseLease handles a new lease l of a job that the worker still holds under an old lease, which the job's home node
// regards as ended. It moves the job to the new lease, so that the job keeps its progress, and returns true. It
// returns false if l must be computed from its own start: the worker does not hold the job, or l starts beyond the
// progress of an unfinished chain, or before the old lease's start. w.mu is held.
func (w *worker) reuseLease(l jobs.Lease) bool {
	h := w.byJob[l.ID]
	if h == nil || h.lease.V1 != l.V1 || h.lease.Iterations != l.Iterations {
		return false
	}

	if c := h.core; c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
	}
	if l.Start.Done > h.reached.Done && !h.ended {
		return false
	}
	if l.Start.Done < h.lease.Start.Done { // the old lease's start may have been rolled back
		return false
	}

	// The job's reports now use the new lease. If the job has already ended, its final report is being sent, and
	// nothing remains to compute.
	h.lease.LeaseRef = l.LeaseRef
	return true
}

// wake wakes up to n idle cores. w.mu is held.
func (w *worker) wake(n int) {
	for _, c := range w.cores {
		if n == 0 {
			return
		}
		if c.idle {
			c.idle = false
			w.idleCores.Add(-1)
			notify(c.wakeup)
			n--
		}
	}
}

// Bounds of what a core takes at a time beyond its free lanes.
const (
	tinySteps  = 4096  // a job with at most this many iterations left is tiny
	groupSteps = 16384 // total iterations of the tiny jobs taken together: a few milliseconds
)

// take moves leases from w.ready to the core c, and returns them appended to the empty slice to. free and load are the
// numbers of c's free lanes and active chains. It takes one lease per free lane, or more if all are tiny (see
// tinySteps), but no more than an even share of all chains, so that jobs spread over the cores before lanes are
// filled. A core that has no load and finds no lease is marked idle until w.wake wakes it.
func (w *worker) take(c *core, to []*heldLease, free, load int) []*heldLease {
	w.mu.Lock()
	defer w.mu.Unlock()
	total := load + len(w.ready)
	for _, other := range w.cores {
		if other != c {
			other.mu.Lock()
			total += other.load
			other.mu.Unlock()
		}
	}
	share := (total+len(w.cores)-1)/len(w.cores) - load

	taken, tiny, steps := 0, true, uint64(0)
	next := 0
	for next < len(w.ready) && taken < share {
		h := w.ready[next]
		if h.dropped {
			next++
			continue
		}
		left := h.remaining()
		if taken >= free && (!tiny || left > tinySteps || steps+left > groupSteps) {
			break
		}
		tiny, steps = tiny && left <= tinySteps, steps+left
		w.work = w.work.Sub(left)
		h.core = c
		to = append(to, h)
		taken++
		next++
	}
	w.ready = dequeue(w.ready, next)
	w.waiting.Store(int64(len(w.ready)))
	c.mu.Lock()
	for _, h := range to { // other cores must see this load before taking leases
		c.count(h.remaining())
	}
	c.mu.Unlock()
	if load+taken == 0 {
		c.idle = true
		if w.idleCores.Add(1) == int64(len(w.cores)) { // no core computes, so there are no more reports to wait for
			notify(w.reportNow)
		}
	}
	if len(w.ready) == 0 || w.isLowOnLeases() && w.work.Float() < w.lowWaterMark {
		notify(w.hasRoom)
	}
	return to
}

// returnChains puts started chains back in front of ready and wakes the idle cores:
// a chain runs faster alone than beside others on one core.
func (w *worker) returnChains(hs []*heldLease) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range hs {
		h.core = nil
		if !h.dropped {
			w.work = w.work.Add(h.remaining())
		}
	}
	w.ready = append(hs, w.ready...)
	w.waiting.Store(int64(len(w.ready)))
	w.wake(len(hs))
}

// releaseReady reports the leases that no core has taken as released. It
// is called when the cores have returned.
func (w *worker) releaseReady() {
	w.mu.Lock()
	var back []pendingReport
	for _, h := range w.ready {
		if !h.dropped {
			h.core, h.ended = w.cores[0], true
			back = append(back, pendingReport{heldLease: h, kind: jobs.ReportHandBack, reached: h.reached, kept: h.kept, keptFrom: h.keptFrom})
		}
	}
	w.ready, w.work = nil, jobs.Work{}
	w.mu.Unlock()
	w.cores[0].queueReports(back...)
}

// dequeue removes and clears the first n of q.
func dequeue(q []*heldLease, n int) []*heldLease {
	clear(q[:n])
	q = q[n:]
	if len(q) == 0 {
		return nil
	}
	return q
}
