package hashworker

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
)

// pendingReport is a report that has yet to be sent.
type pendingReport struct {
	heldLease *heldLease
	kind      jobs.ReportKind
	reached   jobs.Progress
	rate      float64
	err       string

	kept     jobs.Rungs // checkpoints that the job keeps for verification, to send with this report
	keptFrom int        // index of the first of them among all the job's checkpoints
}

// core is one computing goroutine and its chains.
type core struct {
	w      *worker
	lanes  int
	wakeup chan struct{} // capacity 1; signals that there are leases to take

	// Owned by the goroutine.
	exec           *hashchain.Executor[*heldLease]
	isolated       *hashchain.Executor[*heldLease] // one lane, to find which chain panics
	pending        []*heldLease                    // leases that the core has taken; those from next on have no lane yet
	next           int                             // index in pending of the first job without a lane
	unpublished    uint64                          // hashes since progress was published
	hasCheckpoints bool                            // whether any chain in exec may have checkpoints to record
	meter          meter

	idle     bool        // the core is waiting on wakeup; guarded by worker.mu
	hasStops atomic.Bool // the slice stop is not empty; read without mu

	mu    sync.Mutex      // guards what follows; taken after worker.mu, never before
	out   []pendingReport // final reports to send; bounded by maxHeld, since a lease ends only once
	stop  []*heldLease    // chains to drop
	load  int             // number of active chains and pending jobs
	long  int             // number of chains that will not end within prefetchTime
	short uint64          // total remaining iterations of the chains that will end within prefetchTime
	rate  float64         // iterations a second over all lanes; 0 until known
}

func newCore(w *worker) *core {
	exec := hashchain.NewExecutor[*heldLease](w.cfg.Lanes)
	return &core{
		w: w, exec: exec, lanes: exec.Lanes(),
		isolated: hashchain.NewExecutor[*heldLease](1),
		wakeup:   make(chan struct{}, 1),
	}
}

// publishHashes is the number of hashes after which a core publishes its progress: about a millisecond's
// worth, so that a heartbeat can read recent progress without interrupting the core.
const publishHashes = 4 * hashchain.Chunk

// run computes until stopping is closed, and then releases its leases.
func (c *core) run(stopping <-chan struct{}) {
	if c.w.cfg.Nice {
		// Never unlocked, so the thread ends with the goroutine and nothing
		// else inherits its priority.
		runtime.LockOSThread()
		if err := LowerPriority(); err != nil {
			c.w.log.Debug("cannot lower the priority of a computing thread", "err", err)
		}
	}

	c.meter.begin(c.w.cfg.Now())
	for {
		select {
		case <-stopping:
			c.dropStopped()
			c.releaseLeases()
			return
		default:
		}

		c.dropStopped()
		if !c.fill() {
			c.prepareIdle()
			select {
			case <-c.wakeup:
				c.meter.begin(c.w.cfg.Now())
			case <-stopping:
			}
			continue
		}

		c.advance()
		c.publish()
	}
}

// fill puts leases into free lanes. It returns false if there is nothing to
// compute; the core then counts as idle.
func (c *core) fill() bool {
	active := c.exec.Active()
	free := c.exec.Free()
	if c.next == len(c.pending) {
		clear(c.pending)
		c.pending, c.next = c.pending[:0], 0
		if free > 0 && (active == 0 || c.w.waiting.Load() > 0) {
			c.pending = c.w.take(c, c.pending, free, active)
		}
		if active > 1 && len(c.pending) == 0 && c.w.idleCores.Load() > 0 {
			c.shareChains(active / 2)
		}
	}

	for c.next < len(c.pending) {
		h := c.pending[c.next]
		// No lock is needed to read h.reached: while this core has the lease, only this goroutine writes the field.
		if !c.exec.Add(hashchain.Chain[*heldLease]{
			Tag: h, Done: h.reached.Done, Iterations: h.lease.Iterations, Value: h.reached.Value,
		}) {
			break
		}
		c.hasCheckpoints = c.hasCheckpoints || h.nextCheckpoint != 0
		c.next++
	}

	return c.exec.Active() > 0 || len(c.pending) > 0
}

// shareChains moves n of this core's chains back to worker.ready, so that idle cores can take them.
func (c *core) shareChains(n int) {
	chains := slices.Collect(c.exec.All())[:n]
	given := make([]*heldLease, 0, n)
	c.mu.Lock()
	for _, ch := range chains {
		c.exec.Remove(ch.Tag)
		ch.Tag.reached = progress(ch)
		given = append(given, ch.Tag)
	}
	c.recountLoad()
	c.mu.Unlock()
	c.w.returnChains(given)
}

// advance advances all chains by a chunk. A panic fails only the responsible chain.
func (c *core) advance() {
	hashes, reason := c.tryAdvance(c.exec)
	if reason != "" {
		hashes = c.isolate()
	}
	c.recordCheckpoints(c.exec)
	c.unpublished += hashes
	if rate, ok := c.meter.add(hashes, c.w.cfg.Now); ok {
		c.mu.Lock()
		c.rate = rate
		c.mu.Unlock()
	}
}

// tryAdvance advances e and returns the message of a panic, "" if there was none.
func (c *core) tryAdvance(e *hashchain.Executor[*heldLease]) (hashes uint64, reason string) {
	defer func() {
		if p := recover(); p != nil {
			reason = fmt.Sprintf("panic while computing: %v", p)
			c.w.log.Error("panic while computing", "err", p, "stack", string(debug.Stack()))
		}
	}()
	return c.w.cfg.advance(e, c.recordCheckpoints(e)), ""
}

// recordCheckpoints records the kept checkpoints that chains of e have reached, and returns how many steps e
// may advance: a chunk, or up to the next checkpoint. Most chains keep none and cost nothing.
func (c *core) recordCheckpoints(e *hashchain.Executor[*heldLease]) uint64 {
	steps := uint64(hashchain.Chunk)
	if !c.hasCheckpoints {
		return steps
	}

	more := false
	for ch := range e.All() {
		h := ch.Tag
		switch {
		case h.nextCheckpoint == 0 || ch.Done < h.nextCheckpoint:
		case ch.Done == h.nextCheckpoint:
			c.mu.Lock()
			h.kept, h.reached = h.kept.Add(ch.Value), progress(ch)
			c.mu.Unlock()
			h.findNextCheckpoint()
		default: // the chain has skipped a checkpoint; its value is still correct, so it continues and records no more
			c.w.log.Error("a chain went past a checkpoint to keep", "job", h.lease.ID, "at", h.nextCheckpoint, "done", ch.Done)
			h.nextCheckpoint = 0
		}

		if h.nextCheckpoint != 0 {
			more = true
			steps = min(steps, h.nextCheckpoint-ch.Done)
		}
	}

	if e == c.exec {
		c.hasCheckpoints = more
	}
	return steps
}

// isolate advances each chain separately after a panic. A chain that panics again is reported as failed, and
// the others continue.
func (c *core) isolate() (hashes uint64) {
	for _, ch := range slices.Collect(c.exec.All()) {
		c.exec.Remove(ch.Tag)
		c.isolated.Add(ch)
		n, reason := c.tryAdvance(c.isolated)
		hashes += n
		ended := c.isolated.Done()

		switch {
		case reason != "":
			c.isolated.Remove(ch.Tag)
			c.queueReports(pendingReport{heldLease: ch.Tag, kind: jobs.ReportFailure, reached: progress(ch), err: reason})
		case len(ended) > 0:
			c.exec.Add(ended[0]) // the chain has ended, so it takes no lane, and the next call of Done returns it
		default:
			ch, _ = c.isolated.Remove(ch.Tag)
			c.exec.Add(ch)
		}
	}

	return hashes
}

// publish queues the final reports of the chains that have ended. Once every publishHashes hashes, it also copies the
// progress of the other chains to their leases, where heartbeats read it.
func (c *core) publish() {
	ended := c.exec.Done()
	if len(ended) == 0 && c.unpublished < publishHashes {
		return
	}

	c.mu.Lock()
	rate := c.chainRate()
	for _, ch := range ended {
		h := ch.Tag
		h.ended = true
		c.out = append(c.out, pendingReport{heldLease: h, kind: jobs.ReportValue, reached: progress(ch), rate: rate, kept: h.kept, keptFrom: h.keptFrom})
	}

	if c.unpublished >= publishHashes {
		c.unpublished = 0
		for ch := range c.exec.All() {
			ch.Tag.reached, ch.Tag.rate = progress(ch), rate
		}
	}

	c.recountLoad()
	_, most := c.w.batchLimits()
	many := len(c.out) >= most
	c.mu.Unlock()

	if len(ended) > 0 {
		notify(c.w.hasReports)
	}
	if many {
		notify(c.w.reportNow)
	}
}

// recountLoad recounts the load that the lease loop reads. c.mu is held.
func (c *core) recountLoad() {
	c.load, c.long, c.short = 0, 0, 0
	for ch := range c.exec.All() {
		c.count(ch.Iterations - ch.Done)
	}
	for _, h := range c.pending[c.next:] {
		c.count(h.remaining())
	}
}

// count adds one chain to the load. c.mu is held.
func (c *core) count(left uint64) {
	c.load++
	rate := c.rate
	if rate == 0 {
		rate = defaultRate
	}
	if float64(left) > rate/float64(c.lanes)*prefetchTime.Seconds() {
		c.long++
	} else {
		c.short += left
	}
}

// chainRate returns the rate of one chain. c.mu is held.
func (c *core) chainRate() float64 {
	return c.rate / float64(max(1, c.exec.Active()))
}

// prepareIdle prepares a core without chains for waiting.
func (c *core) prepareIdle() {
	rate, ok := c.meter.end(c.w.cfg.Now)
	c.mu.Lock()
	defer c.mu.Unlock()
	if ok {
		c.rate = rate
	}
	c.recountLoad()
}

// dropStopped drops the chains whose result is not needed any more.
func (c *core) dropStopped() {
	if !c.hasStops.Load() {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, h := range c.stop {
		if _, ok := c.exec.Remove(h); ok {
			continue
		}
		if i := slices.Index(c.pending[c.next:], h); i >= 0 {
			c.pending = slices.Delete(c.pending, c.next+i, c.next+i+1)
		}
	}

	clear(c.stop)
	c.stop = c.stop[:0]
	c.hasStops.Store(false)
	c.recountLoad()
	notify(c.w.hasRoom)
}

// releaseLeases ends every lease of this core with its present progress.
func (c *core) releaseLeases() {
	var back []pendingReport
	for ch := range c.exec.All() {
		back = append(back, pendingReport{heldLease: ch.Tag, kind: jobs.ReportHandBack, reached: progress(ch), kept: ch.Tag.kept, keptFrom: ch.Tag.keptFrom})
	}
	for _, h := range c.pending[c.next:] {
		back = append(back, pendingReport{heldLease: h, kind: jobs.ReportHandBack, reached: h.reached, kept: h.kept, keptFrom: h.keptFrom})
	}
	c.queueReports(back...)
}

// queueReports queues the final reports of leases. The report of a lease that no core has taken may be queued on any
// core.
func (c *core) queueReports(entries ...pendingReport) {
	if len(entries) == 0 {
		return
	}
	c.mu.Lock()
	for _, e := range entries {
		e.heldLease.ended = true
		c.out = append(c.out, e)
	}
	c.mu.Unlock()
	notify(c.w.hasReports)
}

func progress(ch hashchain.Chain[*heldLease]) jobs.Progress {
	return jobs.Progress{Done: ch.Done, Value: ch.Value}
}

// meter measures the rate of a core while it has work, in wall time: other
// processes slow down the remaining work too.
type meter struct {
	from   time.Time // start of the running measurement; zero while idle
	hashes uint64    // hashes computed since from
	rate   float64
}

// A measurement normally covers meterHashes hashes, enough to make the cost of reading the clock negligible. One that
// ends early is discarded below meterMinHashes, where the cost of waking the core would distort it.
const (
	meterHashes    = 1 << 16
	meterMinHashes = 1 << 12
	meterTau       = time.Second // time constant of the moving average
)

func (m *meter) begin(now time.Time) { m.from, m.hashes = now, 0 }

// add counts hashes; it returns the rate when there is a new one.
func (m *meter) add(hashes uint64, now func() time.Time) (rate float64, ok bool) {
	m.hashes += hashes
	if m.hashes < meterHashes {
		return 0, false
	}
	rate, ok = m.end(now)
	m.from = now()
	return rate, ok
}

// end closes the running measurement, before a core waits.
func (m *meter) end(now func() time.Time) (rate float64, ok bool) {
	hashes, from := m.hashes, m.from
	m.hashes, m.from = 0, time.Time{}
	if hashes < meterMinHashes || from.IsZero() {
		return 0, false
	}

	took := now().Sub(from)
	if took <= 0 {
		return 0, false
	}

	seen := float64(hashes) / took.Seconds()
	if m.rate == 0 {
		m.rate = seen
	}
	weight := took.Seconds() / (took + meterTau).Seconds()
	m.rate += weight * (seen - m.rate)
	return m.rate, true
}
