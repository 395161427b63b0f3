package runner

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/rules"
)

const (
	// maxUndelivered bounds the jobs that wait to be printed. maxReused is a tighter bound on those that an earlier invocation
	// finished, since such jobs become ready faster than most readers consume the output.
	maxUndelivered = 100_000
	maxReused      = 20_000
)

// Backend obtains job results, either by running jobs on this machine and its hosts or through a node.
type Backend interface {
	Controller
	// Prepare returns the files that are part of every job. The parameter with names the files of --with, and env holds the
	// variables to pass to workers.
	Prepare(ctx context.Context, with []string, env map[string]string) (files []File, isUploaded bool, _ error)
	// Execute runs a claimed job until it has succeeded or failed permanently.
	Execute(ctx context.Context, j *Job) error
	// Restore puts the result of j.Record in place. The error may be a *rules.LostResult, here and in the
	// other methods for a job.
	Restore(ctx context.Context, j *Job) error
	// Verify is Restore without any change to the files.
	Verify(j *Job) error
	// OpenOutput returns the stored stdout of a finished job.
	OpenOutput(ctx context.Context, j *Job) (io.ReadCloser, error)
	// Restorers returns how many jobs to restore concurrently.
	Restorers() int
	// Explain returns why a job waits, or "".
	Explain(ctx context.Context, j *Job) string
	// CleanUp removes what a finished invocation no longer needs. isOver is set if no job of the run remains.
	CleanUp(ctx context.Context, isOver bool)
	Close()
}

// engine moves the jobs of an invocation from the inputs to the printer.
type engine struct {
	cfg          *Config
	abort        abortFunc
	front        frontend
	source       *jobSource
	version      *commandVersion
	changes      *changeFinder
	ledger       *ledger
	tracker      *resultTracker
	inputScanner *inputScanner
	guard        *resumeGuard
	planner      *Planner
	backend      Backend
	slots        *slots
	recorder     *Recorder
	printer      *Printer
	gate         *Gate
	window       *Window
	tally        *Tally
	doubts       *doubtCounter
	logs         *LogWatcher

	missingRemotely missingRemotely
	hostRun         HostRun // the components passed to Config.Hosts
	targets         *output.Targets
	total           int                 // number of inputs; -1 for a stream
	reused          chan struct{}       // a semaphore for maxReused
	first           atomic.Pointer[Job] // the next job to be delivered
}

// prepare checks the inputs and reports earlier progress, before the first job.
func (e *engine) prepare(ctx context.Context) error {
	if err := checkOpenFiles(); err != nil {
		return err
	}
	e.front.checkCommand()
	s, err := e.inputScanner.scan(ctx)
	if err != nil {
		return err
	}
	if err := e.attach(ctx); err != nil {
		return err
	}
	if err := e.guard.checkInputs(ctx, s); err != nil {
		return err
	}

	if hosts := e.cfg.Hosts; hosts != nil {
		if err := hosts.Prepare(e.hostRun); err != nil {
			return err
		}
	}
	e.source.makeResultDirs()
	e.total = s.total
	e.gate.threshold = e.cfg.Halt.Threshold(s.total)
	e.tally.setPlan(e.slots.describe(), s.total)
	if e.inputScanner.announcesResume {
		e.inputScanner.announceResume(s)
	}
	return nil
}

// runJobs works on all jobs, and delivers their outputs in the order of the inputs.
func (e *engine) runJobs(ctx context.Context) error {
	background, endBackground := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	watchers.Go(e.backend.Watch(background))
	watchers.Go(func() { e.maintainJournal(background) })
	if !e.cfg.Detach {
		watchers.Go(func() { e.logs.run(background) })
		watchers.Go(func() { e.explainWaits(background) })
	}
	if hosts := e.cfg.Hosts; hosts != nil {
		e.slots.runErr = ctx.Err
		watchers.Go(func() { hosts.Run(background) })
	}

	order := make(chan *Job, maxUndelivered)
	go func() { // deliverAll waits for this goroutine to close order
		defer close(order)
		if err := e.feed(ctx, order); err != nil {
			e.abort(err)
		}
	}()
	e.deliverAll(ctx, order)

	endBackground()
	watchers.Wait()
	e.slots.fence.close()
	e.tracker.endAbandoned()
	e.tracker.recordChangedFiles()
	e.tracker.baseline.close(e.tracker.currentAuthor().Changed)
	renewer{e.tracker}.renew()
	e.doubts.warn()
	hasPlannedAll := ctx.Err() == nil && !e.gate.isHalted()
	progress, _ := e.tally.Progress()
	if hasPlannedAll && progress.Total > 0 {
		e.front.warnOfUnmatchedNeeds()
	}
	if ctx.Err() == nil && progress.Failed > 0 {
		e.guard.recordFailure()
	}

	e.tally.Update(func(sum *Summary) { sum.IsHalted = e.gate.isHalted() })
	e.backend.End(ctx)
	return context.Cause(ctx)
}

// work obtains the result of a job that Window has admitted.
func (e *engine) work(ctx context.Context, j *Job) {
	defer e.window.leave()
	if j.invalid != nil {
		e.end(ctx, j, j.invalid)
		return
	}
	e.end(ctx, j, e.resolve(ctx, j, nil))
}

// restoreOrReplan restores the result of a job that seems to have a valid record. If that result is unusable, the job enters the
// window and is planned again.
func (e *engine) restoreOrReplan(ctx context.Context, j *Job) {
	if ctx.Err() != nil {
		e.end(ctx, j, context.Cause(ctx))
		return
	}
	var loss *rules.LostResult
	if !e.planner.namesNewFile(j) {
		if err := e.guard.restore(ctx, j); !errors.As(err, &loss) {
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

// resolve plans a job and gets its result. loss is why the result of j.Record is unusable, or nil.
func (e *engine) resolve(ctx context.Context, j *Job, loss *rules.LostResult) error {
	for {
		err := e.planner.admit(ctx, j, loss)
		switch {
		case err != nil || j.Reason.IsSkipped():
		case j.Reason == rules.Reuse:
			e.slots.startOrder.pass(j.Input.N)
			err = e.guard.restore(ctx, j)
		default:
			err = e.backend.Execute(ctx, j)
		}
		if !errors.As(err, &loss) {
			return err
		}
	}
}

// end makes a job ready for delivery.
func (e *engine) end(ctx context.Context, j *Job, err error) {
	defer close(j.ended)
	e.slots.startOrder.pass(j.Input.N)
	j.err = err
	if !e.cfg.Detach { // with Detach, deliver reports the job instead, so that the IDs appear in the order of the inputs
		e.report(ctx, j, nil)
	}
}

// report records and announces how a job has ended. retracted, unless nil, is the job's earlier contribution to the
// totals, which is subtracted. An interrupted job is not reported, and is left to the next invocation.
func (e *engine) report(ctx context.Context, j *Job, retracted *contribution) {
	isInterrupted := j.err != nil && ctx.Err() != nil
	if isInterrupted || errors.Is(j.err, errHalted) {
		return
	}
	if errors.Is(j.err, ErrJobCancelled) {
		j.err = ErrJobCancelled
	}
	if j.err != nil {
		e.recorder.recordJobError(j)
	}
	e.front.checkEndedJob(j)
	e.printer.endJob(j)
	e.tally.count(j, retracted)
	e.doubts.count(j)
	if j.err == nil && j.Record != nil {
		e.tracker.baseline.noteWritten(j.JobSpec, j.Record.Files)
		doubtHistory{e.tracker}.recordAcceptance(j)
		renewer{e.tracker}.retainReused(j)
		renewer{e.tracker}.retainDoubted(j)
	}
}

// finish ends an invocation whose outputs are all delivered. It syncs the outputs, then marks the jobs as forgotten
// in the journal, and only then lets a node delete its copies.
func (e *engine) finish(ctx context.Context, inv *invocation) error {
	if e.targets != nil {
		if err := e.targets.Sync(); err != nil {
			return err
		}
	}
	isOver, err := inv.finish()
	if err == nil {
		e.backend.CleanUp(ctx, isOver)
	}
	return err
}

// maintainJournal writes heartbeats, which show other hosts that the invocation is alive, and syncs the journal
// periodically to limit what a power cut loses.
func (e *engine) maintainJournal(ctx context.Context) {
	var syncer sync.WaitGroup
	defer syncer.Wait()
	syncer.Go(func() { // a slow disk must not delay the heartbeat
		for ctxtime.Sleep(ctx, journal.HeartbeatInterval) == nil && e.ledger.sync() == nil {
			e.tracker.recordChangedFiles()
			if e.tracker.results != nil {
				e.tracker.results.Sync()
			}
		}
	})
	for ctxtime.Sleep(ctx, journal.HeartbeatInterval) == nil {
		if runJournal := e.ledger.journal; runJournal != nil && runJournal.Writer != nil {
			_ = e.ledger.check(runJournal.Writer.Heartbeat()) // an error ends ctx
		}
		_ = e.slots.fence.renew() // an error ends ctx
	}
}
