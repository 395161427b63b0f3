package run

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/jobs/hashchain"
	"workmanager/node/internal/legacy"
	"workmanager/node/link"
	"workmanager/node/run/output"
)

const (
	// Lease durations, and so the time for which a dead process blocks a job. privateTTL applies if
	// only the same run can want the job, since a resumed run takes the lease over at once.
	privateTTL = time.Minute
	sharedTTL  = 7 * time.Second
	// maxConcurrentIO bounds concurrent uploads, downloads and hashing.
	maxConcurrentIO = 8
)

// maxUndelivered bounds the jobs waiting to be printed. A test lowers the bound.
var maxUndelivered = 100_000

// engine is one process's work on a run. Each input becomes a job with a goroutine, which submits the job
// to the node and executes the program in a slot or waits for a worker. Outputs are printed in input
// order. The journal records progress on this machine, so a later invocation can resume.
type engine struct {
	*plan
	queue    Queue
	pool     pool
	hosts    *hostPool // nil without Config.Hosts
	journal  *legacy.Journal
	past     legacy.Past
	monitor  *monitor
	follower *follower
	digests  *batcher[*hashchain.Message, func()]
	sink     Sink // nil if outputs are printed in the order of the inputs
	starts   *startGate
	stop     context.CancelCauseFunc
	ttl      time.Duration // of leases

	name           string // the seed of the jobs' idempotency keys
	tag            string // the run's name at the node
	programs       map[string]string
	version        string // a hash of programs
	attachments    attachments
	transfers      transfers
	returned       link.Finder // finds the returned files of earlier invocations
	recipeKeyParts []string
	targets        *output.Targets
	total          int // of the inputs; -1 for a stream

	inFlight   *window
	startOrder turns
	backlog    backlog
	io         chan struct{}       // a semaphore for limitIO
	ready      atomic.Int64        // leased jobs, running or waiting for a slot
	front      atomic.Pointer[job] // the job for which delivery waits

	// writesTargets is set once the program has itself written a job's target (file of --out).
	writesTargets atomic.Bool

	localOnly     chan struct{} // closed once workers must not get the jobs
	localOnlyOnce sync.Once

	changedInputNotice, redoNotice, notPortableNotice, noRoomNotice, withNotice, rerunNotice sync.Once

	refusalNotice refusalNotice

	storedBytes atomic.Int64 // see mayStore

	inspected atomic.Int64 // failures on workers; see suggestWith

	mu         sync.Mutex // guards the rest
	summary    Summary
	disposable []jobs.ID // jobs whose outputs are deleted, or which are purged, when the invocation finishes
}

func newEngine(p *plan) *engine {
	slots, ahead, limit := fitOpenFiles(p.Jobs)
	if slots < p.Jobs && !p.Elsewhere && (p.Frontend == nil || !p.Frontend.FitsJobs) {
		p.Observer.Notice(fmt.Sprintf("the limit on open files (ulimit -n) is %d, so --jobs is lowered from %d to %d", limit, p.Jobs, slots))
	}
	p.Jobs = slots
	e := &engine{
		plan: p, ttl: privateTTL, total: -1, targets: p.newTargets(),
		inFlight: newWindow(slots, ahead, p.Shared), backlog: backlog{maxFiles: min(maxHeldFiles, ahead)},
		io: make(chan struct{}, maxConcurrentIO), localOnly: make(chan struct{}),
	}
	if p.Shared || p.Key != "" { // the same command may be running on another machine
		e.ttl = sharedTTL
		p.Worker += "-" + strings.ToLower(rand.Text()[:6])
	}
	if p.Frontend != nil {
		e.sink = p.Frontend.Sink
	} else if p.LineBuffer {
		e.sink = newLineSink(p)
	}
	if p.Hosts != nil {
		e.hosts = &hostPool{engine: e, blame: map[string]int{}, lacking: map[string]bool{}}
		e.pool.isGrowing = true
		e.inFlight.setSlots(slots + 1)
	}
	e.digests = newDigests(e.slotsHaveWork)
	e.summary.Worker, e.returned.IsCached = p.Worker, true
	return e
}

func (e *engine) addSlots(s Slot, n int) {
	if n > 0 {
		e.pool.add(&machine{Slot: s, name: localName}, n)
	}
}

func (e *engine) abort(err error) error {
	e.stop(err)
	return err
}

func (e *engine) updateSummary(update func(*Summary)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	update(&e.summary)
}

// limitIO calls f when fewer than maxConcurrentIO such calls are active.
func (e *engine) limitIO(ctx context.Context, f func() error) error {
	select {
	case e.io <- struct{}{}:
		defer func() { <-e.io }()
		return f()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// slotCount returns the number of programs that the run itself can execute at once.
func (e *engine) slotCount() int {
	if e.Elsewhere {
		return 0
	}
	return e.pool.size()
}

func (e *engine) process(ctx context.Context) error {
	if err := e.prepare(ctx); err != nil {
		return err
	}
	err := e.runJobs(ctx)
	if errors.Is(err, ErrCancelled) {
		return errors.Join(err, e.journal.MarkCancelled())
	}
	return err
}

// runJobs drives all jobs, and delivers their outputs in the order of the inputs.
func (e *engine) runJobs(ctx context.Context) error {
	feeding, endFeeding := context.WithCancelCause(ctx)
	defer endFeeding(nil)
	e.starts = newStartGate(e, feeding.Done(), endFeeding)
	background, endBackground := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	if !e.Detach {
		watchers.Go(func() { e.monitor.run(background) })
		watchers.Go(func() { e.explainWaits(background) })
	}
	watchers.Go(func() { e.syncJournal(background) })
	if e.Shared && !e.Detach {
		watchers.Go(e.follower.start(background))
	}
	if e.hosts != nil {
		e.hosts.runErr = ctx.Err
		watchers.Go(func() { e.hosts.run(background) })
	}

	// The checks of finished jobs leave the CPU to feed until feed has found a new job, or for a second.
	mayCheck := make(chan struct{})
	startChecks := sync.OnceFunc(func() { close(mayCheck) })
	defer time.AfterFunc(time.Second, startChecks).Stop()
	fed, order := make(chan fedJob, e.journal.Len()), make(chan *job, maxUndelivered)
	var feeder sync.WaitGroup
	feeder.Go(func() {
		defer close(fed)
		defer startChecks()
		if err := e.feed(ctx, feeding, fed, startChecks); err != nil && !errors.Is(err, errHalted) {
			e.stop(err)
		}
	})
	feeder.Go(func() {
		defer close(order)
		e.checkFinished(ctx, mayCheck, fed, order)
	})
	for j := range order {
		e.front.Store(j)
		close(j.isFirst)
		<-j.ended
		e.deliver(ctx, j)
	}
	feeder.Wait()
	e.summary.IsHalted = context.Cause(feeding) == errHalted
	endBackground()
	watchers.Wait()
	if !e.Detach {
		e.monitor.end(ctx)
	}
	return context.Cause(ctx)
}

// work drives a job until only printing remains.
func (e *engine) work(ctx context.Context, j *job) {
	if j.err != nil {
		e.startOrder.pass(j.N)
	} else {
		j.err = e.drive(ctx, j, stateAdmit, statePrint)
	}
	if !e.Detach { // deliver reports the IDs in the order of the inputs
		e.count(ctx, j, false)
	}
}

// deliver prints the output of a job, after the outputs of all earlier jobs.
func (e *engine) deliver(ctx context.Context, j *job) {
	defer e.backlog.drop(j)
	if e.Detach {
		e.count(ctx, j, false)
		return
	}
	if ctx.Err() != nil || j.err != nil || j.target != nil {
		return // the next invocation prints the output of a completed job
	}
	counted := j.outcome()
	if j.err = e.drive(ctx, j, statePrint, stateDone); ctx.Err() != nil {
		return
	}
	if j.err != nil || j.outcome() != counted { // the stored output was lost, and the job ran again
		e.updateSummary(func(sum *Summary) { e.add(sum, counted, -1) })
		e.count(ctx, j, true)
	}
}

// outcome is a successful job's contribution to the summary.
type outcome struct {
	bytes         int64
	wasDoneBefore bool
	version       string
}

func (j *job) outcome() outcome { return outcome{j.bytes, j.wasDoneBefore, j.entry.Version} }

func (e *engine) add(sum *Summary, o outcome, sign int) {
	sum.Done += sign
	sum.Bytes += int64(sign) * o.bytes
	if o.wasDoneBefore {
		sum.Before += sign
	}
	if o.wasDoneBefore && o.version != e.version {
		sum.Outdated += sign
		sum.Changed = e.changedPrograms(sum.Changed, o.version)
	}
}

// count adds a finished job to the summary. A job interrupted by the end of the run is not counted,
// and is left to the next invocation.
func (e *engine) count(ctx context.Context, j *job, retracts bool) {
	if j.err != nil && ctx.Err() != nil || errors.Is(j.err, errHalted) {
		return
	}
	e.starts.countOutcome(j, j.err == nil)
	e.reportWithoutAttempt(j)
	if j.err != nil && j.hasStatus && j.entry.State == "" { // keeps the run unfinished, so the reason stays available
		j.err = errors.Join(j.err, e.record(j, legacy.Failed))
	}
	r := Result{Input: j.Record, ID: j.status.ID, Bytes: j.bytes, Before: j.wasDoneBefore, Err: j.err, Retracts: retracts}
	if j.target != nil {
		r.Target = j.target.Name
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if j.err != nil {
		e.summary.Failed++
	} else {
		e.add(&e.summary, j.outcome(), 1)
		if j.isReused || e.hosts != nil {
			e.summary.LostFiles = append(e.summary.LostFiles, j.entry.LostFiles...)
		}
		if j.entry.IsStored && j.entry.Size > maxBatchedOutput || e.hasSecrets() {
			e.disposable = append(e.disposable, j.status.ID)
		}
	}
	j.status = Status{View: jobs.View{Job: jobs.Job{ID: j.status.ID}}} // up to 100,000 jobs wait for delivery
	e.monitor.setCounts(e.summary.Done, e.summary.Failed)
	e.Observer.Ended(r)
}

// acquireSlot waits for a free slot. Programs start in the order of the inputs.
func (e *engine) acquireSlot(ctx context.Context, j *job) error {
	if j.slot != nil {
		return nil
	}
	if err := e.startOrder.wait(ctx, j.N); err != nil {
		return err
	}
	var err error
	j.slot, err = e.pool.acquire(ctx, j.claim)
	return err
}

func (e *engine) releaseSlot(j *job) {
	if j.slot != nil {
		e.pool.release(j.slot)
		j.slot = nil
	}
}

// journalSyncInterval bounds the entries lost in a power cut.
const journalSyncInterval = time.Second

func (e *engine) syncJournal(ctx context.Context) {
	for ctxtime.Sleep(ctx, journalSyncInterval) == nil {
		if !e.journal.IsDirty() {
			continue
		}
		if err := e.journal.Sync(); err != nil {
			e.stop(err)
		}
	}
}
