// Package hashworker computes hash jobs: a worker leases jobs from a [Source], advances the chains in the
// SIMD lanes of each core and reports progress and values. The same code runs inside a node, where the
// Source is the node's queue, and on an instance, where the Source is a client of a node.
//
// Leases are prefetched, so that no core waits for a call, and reports are sent in batches: an
// isolated job is reported at once, and jobs that end soon after a report are gathered for some
// milliseconds. Every lease ends in exactly one way: value reported, failure reported, released with
// progress, or dropped because the Source declared the lease lost or withdrawn, or rejected the report
// while accepting others. A lost report is repeated, so a Source may see a report twice.
//
// A worker that is cut off from the Source computes the leased jobs and keeps progress and values in
// memory, within a bound, until the Source accepts the reports.
//
// The package promises no order among jobs beyond that of their leases, and it
// keeps nothing on disk: a killed worker's leases expire at their home.
package hashworker

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
)

// Config configures a worker. The zero value uses all of the machine.
type Config struct {
	Name     string // unique among the live workers
	Instance string // random ID of this process; "" inside a node. See jobs.Worker
	Version  string // release of the program; sent to the Source
	Cores    int    // number of computing goroutines; 0 means one per CPU
	Lanes    int    // chains that a core advances together; 0 means the number that suits the kernels

	// HeartbeatInterval is how often every held lease is renewed, with its
	// progress; 0: 3 s. It must be well below the TTL of a lease.
	HeartbeatInterval time.Duration
	// IdleTimeout ends Run after this long without a lease; 0 means never. A Source
	// that is a Director may lengthen or shorten it.
	IdleTimeout time.Duration
	// LastBusy, unless nil, returns when the process last had work other than hash jobs. Idle time counts from
	// then at the earliest.
	LastBusy func() time.Time
	// CutoffTimeout ends Run, with ErrCutOff, when every call to the Source has
	// failed for this long; 0 means never.
	CutoffTimeout time.Duration
	// Nice gives the computing threads a lower priority than the rest of the
	// process, if the system supports that.
	Nice bool

	Log  *slog.Logger     // nil discards the log
	Now  func() time.Time // nil: time.Now
	Rand *rand.Rand       // adds jitter to retries; nil means a random seed. Used only before Run starts its goroutines.

	// advance replaces Executor.Advance in tests.
	advance func(e *hashchain.Executor[*heldLease], steps uint64) uint64
}

// Bounds of one worker.
const (
	// maxLease and maxReport bound the jobs of one call.
	maxLease, maxReport = 4096, 4096
	// maxReportRungs bounds the number of kept checkpoints in one Report call, to 1 MiB of them. The last report of a
	// call may exceed the bound, since a report is never split.
	maxReportRungs = 16384
	// maxHeld bounds the leases of a worker to about 8 MB, including ended leases, which stay in
	// memory until a Source accepts the report. At the bound no more leases are taken.
	maxHeld = 16384
	// prefetchTime is how far in advance leases are taken. It is short, since no other
	// worker can take a prefetched job.
	prefetchTime = time.Second
	// smallSteps is the size, in iterations, up to which a job needs no progress report, because losing its work
	// costs almost nothing.
	smallSteps = 1 << 16
	// capacityCheckInterval is how often a worker with enough leases checks whether it needs more.
	capacityCheckInterval = prefetchTime / 10
	// leaseWait is how long a Lease call may wait for the first job.
	leaseWait = 10 * time.Second
	// reportTimeout bounds one Report call, and drainTimeout everything that
	// follows the end of Run's context.
	reportTimeout, drainTimeout = 5 * time.Second, 2 * time.Second
	// defaultRate is assumed for a core until its rate has been measured.
	defaultRate = 4e6
)

// ErrCutOff means that no call to the Source has succeeded for the CutoffTimeout.
var ErrCutOff = errors.New("cut off")

// Run leases, computes and reports until ctx is done, the IdleTimeout has passed or a Director orders
// a drain. Run then releases every lease with its progress, in at most 2 s, and returns nil. A failing
// Source is retried indefinitely, or until the CutoffTimeout; the leased jobs are computed meanwhile.
// The Source must return from Lease when the context is done. Run waits for all its goroutines.
func Run(ctx context.Context, cfg Config, src Source) error {
	w := newWorker(cfg, src)

	leasing, stopLeasing := context.WithCancel(ctx)
	defer stopLeasing()
	w.stopLeasing = stopLeasing
	// Reports use contexts that outlive ctx, so that results are still delivered. A call that is in progress when ctx
	// ends gets half of drainTimeout, which leaves the other half for releasing the leases.
	calls, stopCalls := context.WithCancel(context.WithoutCancel(ctx))
	defer stopCalls()
	drain, stopDrain := context.WithCancel(context.WithoutCancel(ctx))
	defer stopDrain()

	var computing, reporting sync.WaitGroup
	for _, c := range w.cores {
		computing.Go(func() { c.run(w.stopping) })
	}
	reporting.Go(func() { w.reportLoop(calls, drain) })

	err := w.leaseLoop(leasing)

	defer time.AfterFunc(drainTimeout/2, stopCalls).Stop()
	defer time.AfterFunc(drainTimeout, stopDrain).Stop()
	close(w.stopping)
	computing.Wait()
	w.releaseReady()
	close(w.computed)
	reporting.Wait()
	return err
}

// heldLease is one lease and its progress.
type heldLease struct {
	lease jobs.Lease // the fence is guarded by worker.mu; the other fields are immutable
	since time.Time  // when the lease was received
	at    int        // its index in worker.all, -1 once removed; guarded by worker.mu

	// core is nil while the lease waits in worker.ready; guarded by worker.mu.
	core *core
	// dropped means that its result is not needed any more; guarded by worker.mu.
	dropped bool

	// reached is the progress last published and rate is the chain's speed. ended means that the final
	// report is queued or sent. All are guarded by core.mu, or by worker.mu while the lease has no
	// core.
	reached jobs.Progress
	rate    float64
	ended   bool

	// kept holds the checkpoints that the job keeps for verification, as far as they were reached under this lease. It
	// is guarded like the field reached. keptFrom is the index of the first of them among all the job's checkpoints.
	// nextCheckpoint is the iteration of the next one, or 0 for none; only the core's goroutine uses it.
	kept           jobs.Rungs
	keptFrom       int
	nextCheckpoint uint64
	reported       int // number of checkpoints in kept that the Source has accepted; used by the report loop only
}

// findNextCheckpoint sets h.nextCheckpoint to the iteration of the next checkpoint to keep. It sets 0 if none is left,
// or if the lease, which may come from a remote node, requests more checkpoints than the chain can have.
func (h *heldLease) findNextCheckpoint() {
	h.nextCheckpoint = 0
	keep := int(h.lease.Keep)
	if i := h.keptFrom + h.kept.Len(); i < keep && keep <= jobs.MostRungs(h.lease.Iterations) {
		h.nextCheckpoint = jobs.RungAt(h.lease.Iterations, keep, i)
	}
}

// remaining returns the iterations that are left, as last published.
func (h *heldLease) remaining() uint64 { return h.lease.Iterations - h.reached.Done }

// worker is the state that the loops of one Run share.
type worker struct {
	cfg   Config
	src   Source
	log   *slog.Logger
	cores []*core

	kernel string // name of the kernel that runs when all lanes are full

	director         Director    // nil: the Source gives no instructions
	stopLeasing      func()      // ends leasing, and so Run
	draining         atomic.Bool // the Director has ordered a drain
	suspect          Suspect     // nil: the Source does not report quarantines
	quarantineReason string      // why it is quarantined, as last logged; used by the lease loop only

	leaseRand, reportRand *rand.Rand

	stopping   chan struct{} // closed to make the cores release their leases and return
	computed   chan struct{} // closed once the cores can queue no more reports
	hasRoom    chan struct{} // capacity 1; signals that there may be room for leases
	hasReports chan struct{} // capacity 1; signals that there is something to report
	reportNow  chan struct{} // capacity 1; tells the report loop to send its batch without waiting for more

	mu            sync.Mutex   // guards the rest
	all           []*heldLease // every lease whose final report was not delivered yet
	byJob         map[jobs.ID]*heldLease
	ready         []*heldLease // leases that no core has taken, the oldest first
	work          jobs.Work    // remaining iterations of the leases in ready
	lowWaterMark  float64      // leases are prefetched only while ready and the cores have fewer iterations left than this
	idleFrom      time.Time    // since when the worker has no leases; zero while busy
	lastSuccessAt time.Time    // time of the last successful call to the Source
	failing       bool         // a call has failed since lastSuccessAt
	mustReport    bool         // a Lease has failed, and no Report has succeeded since

	waiting   atomic.Int64 // len(ready), read without mu as a hint
	idleCores atomic.Int64 // number of idle cores, also read without mu as a hint
}

func newWorker(cfg Config, src Source) *worker {
	if cfg.Cores <= 0 {
		cfg.Cores = CPUs()
	}
	if cfg.HeartbeatInterval <= 0 {
		cfg.HeartbeatInterval = 3 * time.Second
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	}
	if cfg.advance == nil {
		cfg.advance = (*hashchain.Executor[*heldLease]).Advance
	}

	w := &worker{
		cfg: cfg, src: src, log: cfg.Log.With("worker", cfg.Name),
		leaseRand:     rand.New(rand.NewPCG(cfg.Rand.Uint64(), cfg.Rand.Uint64())),
		reportRand:    rand.New(rand.NewPCG(cfg.Rand.Uint64(), cfg.Rand.Uint64())),
		stopping:      make(chan struct{}),
		computed:      make(chan struct{}),
		hasRoom:       make(chan struct{}, 1),
		hasReports:    make(chan struct{}, 1),
		reportNow:     make(chan struct{}, 1),
		idleFrom:      cfg.Now(),
		lastSuccessAt: cfg.Now(),
		byJob:         map[jobs.ID]*heldLease{},
	}
	w.director, _ = src.(Director)
	w.suspect, _ = src.(Suspect)

	var rates []any
	for _, k := range hashchain.Calibrate() {
		if k.Wrong {
			w.log.Error("kernel gave a wrong value and is switched off", "kernel", k.Name)
		}
		if k.Rate > 0 {
			rates = append(rates, slog.Int(k.Name, int(k.Rate)))
		}
	}
	w.log.Info("measured the kernels", slog.Group("hashes_per_second", rates...))

	for range cfg.Cores {
		w.cores = append(w.cores, newCore(w))
	}
	w.kernel = hashchain.Choice(w.cores[0].lanes)

	// Even the first call to the Source includes the rate.
	rate := measure(w.cores[0].lanes)
	for _, c := range w.cores {
		c.rate, c.meter.rate = rate, rate
	}

	return w
}

// identity identifies the worker to the Source, with the rate over all cores.
func (w *worker) identity() jobs.Worker {
	who := jobs.Worker{
		Name: w.cfg.Name, Instance: w.cfg.Instance, Version: w.cfg.Version,
		Cores: len(w.cores), Lanes: w.cores[0].lanes, Kernel: w.kernel,
	}
	for _, c := range w.cores {
		c.mu.Lock()
		who.Rate += c.rate
		c.mu.Unlock()
	}
	return who
}

// measureChunks is the work over which a core's rate is measured before it has jobs. It takes 10 to 20 ms.
const measureChunks = 32

// measure returns the rate of one core with all of its lanes full, or 0 if the clock has not advanced.
func measure(lanes int) float64 {
	e := hashchain.NewExecutor[int](lanes)
	for i := range e.Lanes() {
		e.Add(hashchain.Chain[int]{Tag: i, Iterations: jobs.MaxIterations})
	}

	var hashes uint64
	begin := time.Now()
	for range measureChunks {
		hashes += e.Advance(hashchain.Chunk)
	}

	took := time.Since(begin)
	if took <= 0 {
		return 0
	}
	return float64(hashes) / took.Seconds()
}

// recordCall records whether a call to the Source succeeded.
func (w *worker) recordCall(ok bool) {
	now := w.cfg.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failing = !ok; ok {
		w.lastSuccessAt = now
	}
}

// idleLeft returns how much longer the worker may be idle, given how long it
// has been. ends is false if there is no limit.
func (w *worker) idleLeft(idle time.Duration) (left time.Duration, ends bool) {
	timeout := w.cfg.IdleTimeout
	if w.director != nil {
		_, timeout = w.director.Orders(timeout)
	}
	if w.cfg.LastBusy != nil {
		idle = min(idle, w.cfg.Now().Sub(w.cfg.LastBusy()))
	}
	return timeout - idle, timeout > 0
}

// logQuarantine logs when the worker is quarantined and when that is lifted.
func (w *worker) logQuarantine() {
	if w.suspect == nil {
		return
	}
	why := w.suspect.Quarantined()
	switch {
	case why == w.quarantineReason:
	case why != "":
		w.log.Error("quarantined: no node gives this worker jobs until 'workmanager quarantine lift "+w.cfg.Name+"'; check this machine first", "reason", why)
	default:
		w.log.Info("the quarantine was lifted")
	}
	w.quarantineReason = why
}

// applyInstructions ends the worker on an instruction to drain.
func (w *worker) applyInstructions() {
	if w.director == nil {
		return
	}
	if drain, _ := w.director.Orders(w.cfg.IdleTimeout); drain && !w.draining.Swap(true) {
		w.log.Info("ordered to drain: releasing all leases")
		w.stopLeasing()
	}
}

// isCutOff reports whether all calls to the Source have failed for too long.
func (w *worker) isCutOff() bool {
	if w.cfg.CutoffTimeout <= 0 {
		return false
	}
	now := w.cfg.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failing && now.Sub(w.lastSuccessAt) >= w.cfg.CutoffTimeout
}

// notify signals a channel of capacity 1 without blocking.
func notify(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default: // signalled already
	}
}
