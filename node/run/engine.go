package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"workmanager/jobs/ctxtime"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/node/run/rules"
)

const (
	// maxUndelivered bounds the jobs that wait to be printed, and maxReused those among them that an earlier
	// invocation has done. The latter arrive faster than most readers take them.
	maxUndelivered = 100_000
	maxReused      = 20_000
)

// backend gets the results of jobs: from this machine and its hosts, or through a node.
type backend interface {
	controller
	// prepare reads the attachments, before the first job. with has the files of --with.
	prepare(ctx context.Context, with []string) (attachments, error)
	// execute runs a claimed job until it has succeeded or failed permanently.
	execute(ctx context.Context, j *job) error
	// restore puts the result of j.record in place. The error may be a *LostResult, here and in the
	// other methods for a job.
	restore(ctx context.Context, j *job) error
	// openOutput returns the stored stdout of a finished job.
	openOutput(ctx context.Context, j *job) (io.ReadCloser, error)
	// restorers returns how many jobs are best restored at once.
	restorers() int
	// explain returns why a job waits, or "".
	explain(ctx context.Context, j *job) string
	// cleanUp removes what a finished invocation no longer needs. isOver is set if no job of the run remains.
	cleanUp(ctx context.Context, isOver bool)
	close()
}

// engine moves the jobs of an invocation from the inputs to the printer.
type engine struct {
	*invocation
	planner  *planner
	backend  backend
	slots    *slots
	recorder *recorder
	printer  *printer
	gate     *gate
	window   *window
	tally    *tally
	logs     *logWatcher

	targets *output.Targets
	total   int                 // of the inputs; -1 for a stream
	reused  chan struct{}       // a semaphore for maxReused
	first   atomic.Pointer[job] // the job for which delivery waits
}

func newEngine(ctx context.Context, inv *invocation) *engine {
	count, ahead, limit := fitOpenFiles(inv.Jobs)
	if count < inv.Jobs && !inv.Elsewhere && !inv.policy.FitsJobs {
		inv.Observer.Notice(fmt.Sprintf("the limit on open files (ulimit -n) is %d, so --jobs is lowered from %d to %d", limit, inv.Jobs, count))
	}
	inv.book = newResultBook(ctx, inv)
	e := &engine{invocation: inv, targets: inv.newTargets(), tally: newTally(inv), gate: newGate(inv.setup), logs: newLogWatcher()}
	e.reused = make(chan struct{}, maxReused)
	e.window = newWindow(count, ahead, inv.windowSize())
	e.printer = &printer{setup: inv.setup, tally: e.tally, gate: e.gate, backlog: backlog{maxFiles: min(maxHeldFiles, ahead)}}
	e.recorder = newRecorder(inv, e.window)
	e.slots = newSlots(e, count)
	e.planner = &planner{invocation: inv, turns: &e.slots.turns, window: e.window, gate: e.gate, hashers: make(chan struct{}, maxHashers)}
	if inv.node != nil {
		e.backend = newNodeBackend(ctx, e)
	} else {
		e.backend = newLocalBackend(e)
	}
	e.gate.controller, e.logs.controller = e.backend, e.backend
	return e
}

// prepare checks the inputs and reports earlier progress, before the first job.
func (e *engine) prepare(ctx context.Context) error {
	if err := checkOpenFiles(); err != nil {
		return err
	}
	e.front.checkCommand()
	s, err := e.survey(ctx)
	if err != nil {
		return err
	}
	if err := e.attach(ctx); err != nil {
		return err
	}
	if err := e.slots.prepare(); err != nil {
		return err
	}
	e.makeResultDirs()
	e.total = s.total
	e.gate.threshold = e.Halt.Threshold(s.total)
	e.tally.setPlan(e.slots.describe(), s.total)
	if e.policy.AnnouncesResume {
		e.announceResume(s)
	}
	return nil
}

// attach reads the files and variables that are part of every job.
func (e *engine) attach(ctx context.Context) error {
	with, all, err := e.book.listWith(ctx)
	if err != nil {
		return err
	}
	a, err := e.backend.prepare(ctx, with)
	if len(with) < len(all) {
		a.releasedParts = sync.OnceValue(func() []string { return findReleasedParts(e.setup, a, all) })
	}
	e.planner.attachments = a
	return err
}

// runJobs works on all jobs, and delivers their outputs in the order of the inputs.
func (e *engine) runJobs(ctx context.Context) error {
	background, endBackground := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	watchers.Go(e.backend.watch(background))
	watchers.Go(func() { e.maintainJournal(background) })
	if !e.Detach {
		watchers.Go(func() { e.logs.run(background) })
		watchers.Go(func() { e.explainWaits(background) })
	}
	if hosts := e.slots.hosts; hosts != nil {
		hosts.runErr = ctx.Err
		watchers.Go(func() { hosts.run(background) })
	}

	order := make(chan *job, maxUndelivered)
	go func() { // ends before order is closed
		defer close(order)
		if err := e.feed(ctx, order); err != nil {
			e.abort(err)
		}
	}()
	e.deliverAll(ctx, order)

	endBackground()
	watchers.Wait()
	e.slots.fence.close()
	e.book.endAbandoned()
	e.recordChangedFiles()
	e.tally.update(func(sum *Summary) { sum.IsHalted = e.gate.isHalted() })
	e.backend.end(ctx)
	return context.Cause(ctx)
}

// work gets the result of a job that has entered the window.
func (e *engine) work(ctx context.Context, j *job) {
	defer e.window.leave()
	if j.invalid != nil {
		e.end(ctx, j, j.invalid)
		return
	}
	e.end(ctx, j, e.resolve(ctx, j, nil))
}

// check restores the result of a job that seems to have a valid record. Otherwise the job enters the window.
func (e *engine) check(ctx context.Context, j *job) {
	if ctx.Err() != nil {
		e.end(ctx, j, context.Cause(ctx))
		return
	}
	var loss *rules.LostResult
	if !e.planner.namesNewFile(j) {
		if err := e.backend.restore(ctx, j); !errors.As(err, &loss) {
			e.end(ctx, j, err)
			return
		}
	}
	if !e.window.enter(ctx) {
		e.end(ctx, j, context.Cause(ctx))
		return
	}
	go func() { // deliverAll waits for j.ended
		defer e.window.leave()
		e.end(ctx, j, e.resolve(ctx, j, loss))
	}()
}

// resolve plans a job and gets its result. loss is why the result of j.record is unusable, or nil.
func (e *engine) resolve(ctx context.Context, j *job, loss *rules.LostResult) error {
	for {
		err := e.planner.admit(ctx, j, loss)
		switch {
		case err != nil || j.reason.IsSkipped():
		case j.reason == rules.Reuse:
			e.slots.turns.pass(j.N)
			err = e.backend.restore(ctx, j)
		default:
			err = e.backend.execute(ctx, j)
		}
		if !errors.As(err, &loss) {
			return err
		}
	}
}

// end makes a job ready for delivery.
func (e *engine) end(ctx context.Context, j *job, err error) {
	defer close(j.ended)
	e.slots.turns.pass(j.N)
	j.err = err
	if !e.Detach { // deliver reports the IDs in the order of the inputs
		e.report(ctx, j, nil)
	}
}

// report records and announces how a job has ended. retracted is what was counted for the job before, or nil.
// A job that the end of the run has interrupted is not reported, and is left to the next invocation.
func (e *engine) report(ctx context.Context, j *job, retracted *contribution) {
	isInterrupted := j.err != nil && ctx.Err() != nil
	if isInterrupted || errors.Is(j.err, errHalted) {
		return
	}
	if errors.Is(j.err, ErrJobCancelled) {
		j.err = ErrJobCancelled
	}
	if j.err != nil {
		e.recorder.endWithout(j)
	}
	e.printer.endJob(j)
	e.tally.count(j, retracted)
}

// finish ends an invocation whose outputs are all delivered. The outputs become durable, then the
// journal forgets the jobs, and only then may a node delete its copies.
func (e *engine) finish(ctx context.Context) error {
	if e.targets != nil {
		if err := e.targets.Sync(); err != nil {
			return err
		}
	}
	isOver, err := e.invocation.finish()
	if err == nil {
		e.backend.cleanUp(ctx, isOver)
	}
	return err
}

// maintainJournal shows other hosts that the invocation is alive, and bounds the records that a power cut loses.
func (e *engine) maintainJournal(ctx context.Context) {
	var syncer sync.WaitGroup
	defer syncer.Wait()
	syncer.Go(func() { // a slow disk must not delay the heartbeat
		for ctxtime.Sleep(ctx, journal.HeartbeatInterval) == nil && e.ledger.sync() == nil {
			e.recordChangedFiles()
			if e.results != nil {
				e.results.Sync()
			}
		}
	})
	for ctxtime.Sleep(ctx, journal.HeartbeatInterval) == nil {
		if book := e.ledger.journal; book != nil && book.Writer != nil {
			_ = e.ledger.check(book.Writer.Heartbeat()) // an error ends ctx
		}
		_ = e.slots.fence.renew() // likewise
	}
}
