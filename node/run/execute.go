package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/internal/legacy"
	"workmanager/node/run/journal"
	"workmanager/web/api"
	"workmanager/web/client"
)

// This file executes a leased job in a slot and retries failures. A success is recorded twice: the node
// stores the output, and the journal, the run's log on this machine, stores j.entry. A job's target is the
// file of --out. e.Frontend is set for "workmanager parallel", which prints through e.sink. A slot is room
// for one program. A worker is another process that may lease the job. e.Key, from --key, makes the results
// outlast the run. After errMoved, another slot repeats the attempt without using a retry.

// workersFirst is how long a job is left to workers after failing on this machine.
const workersFirst = 3 * time.Second

// execute runs a job under a lease, and returns the job's next step. A retry is stateSubmit (send the job
// to the node again) or stateDispatch (act on the job's status). isRecoverable means that resubmitting may help.
func (e *engine) execute(ctx context.Context, j *job) (state, error) {
	lease := j.status.Lease
	j.status.Lease, j.mayReopen = nil, false
	var failure error
	err := agent.Drive(ctx, lease, func(ctx context.Context) (*agent.Result, error) {
		result, err := e.attempt(ctx, j)
		if err == nil || ctx.Err() != nil || errors.Is(err, agent.ErrRelease) {
			return result, err
		}
		j.failures++
		if failure = err; !j.isOpenToWorkers && !e.mayRetry(j, j.failures, err) { // no worker can retry the job either
			err = finalError{err}
		}
		return result, err
	}, e.onNoRoom(j))
	j.waitFor("")
	if _, isRefused := errors.AsType[*agent.ReportError](err); isRefused && !e.isRecoverable(err) && ctx.Err() == nil {
		if jobs.CodeOf(err) != jobs.CodeTooLarge {
			_ = lease.Release(ctx) // otherwise the lease expires
			return 0, e.classifyRefusal(ctx, err)
		}
		err = finalError{errors.New(e.describeExcess("the output", j.entry.Size))}
		_ = lease.Fail(ctx, j.result, err) // likewise
		return 0, errors.Join(err, e.record(j, legacy.Failed))
	}
	switch {
	case err == nil:
		return e.keepOutput(j)
	case ctx.Err() != nil:
		return 0, err
	case errors.Is(err, ErrJobCancelled):
		return 0, ErrJobCancelled
	case failure == nil || e.isRecoverable(err):
		return 0, err
	case !e.mayRetry(j, j.failures, failure):
		return 0, failure
	}
	j.failure = failure
	if j.isOpenToWorkers { // the node counts the attempts of all workers
		j.notBefore = time.Now().Add(workersFirst)
		status, err := e.queue.Status(ctx, j.status.ID, 0)
		if e.observe(j, status); err == nil && !status.Ended() {
			e.Observer.Notice(fmt.Sprintf("%s: %v; retrying", j.name, failure))
		}
		return stateDispatch, err
	}
	delay := time.Second << min(2*(j.failures-1), 6)
	e.Observer.Notice(fmt.Sprintf("%s: %v; retry %d of %d in %s", j.name, failure, j.failures, e.Retries, delay))
	e.starts.sleep(ctx, delay)
	return stateSubmit, context.Cause(ctx)
}

// onNoRoom returns the callback for an output refused by a full node. The callback is nil for the node
// that "run" starts on this machine: only the user can free the disk, so the run stops.
func (e *engine) onNoRoom(j *job) func(error) {
	if e.hasPrivateNode() {
		return nil
	}
	return func(refusal error) {
		j.waitFor(fmt.Sprintf("%s: %v.", api.ExplainNoRoom, refusal))
		e.noRoomNotice.Do(func() {
			e.Observer.Notice(fmt.Sprintf("%s: the node has no room for the output, which is sent again for up to 10 minutes: %v", j.name, refusal))
		})
	}
}

// mayRetry reports whether another attempt may follow the nth failure on this machine. Only a failure
// whose cause is Unknown may be transient.
func (e *engine) mayRetry(j *job, n int, err error) bool {
	if errors.Is(err, client.ErrFinal) {
		return false
	}
	f, ok := errors.AsType[*agent.Failure](err)
	return j.isOpenToWorkers || n <= e.Retries && (!ok || f.Cause == agent.Unknown)
}

// finalError marks a failure as not to be retried by the node.
type finalError struct{ error }

func (f finalError) Unwrap() []error { return []error{f.error, client.ErrFinal} }

// attempt produces a job's result. The program is not run if an earlier attempt has left an
// unreported result.
func (e *engine) attempt(ctx context.Context, j *job) (*agent.Result, error) {
	isDone := j.entry.State == legacy.Done
	if j.result == nil && isDone {
		j.result = e.restoreResult(j)
	}
	if j.result != nil {
		e.startOrder.pass(j.N)
		e.releaseSlot(j)
		return j.result, nil
	}
	if isDone && j.IsFile {
		if _, err := e.checkInput(j); err != nil {
			return nil, finalError{fmt.Errorf("the stored output is lost, and the job cannot run again: %w", err)}
		}
	}
	if isDone && e.Frontend == nil {
		e.noteRedo(j, "the node no longer has the output")
	}
	j.isReused, j.wasDoneBefore = false, false

	result, err := e.runProgram(ctx, j)
	for err == errMoved {
		result, err = e.runProgram(ctx, j)
	}
	if err == nil && j.target != nil {
		err = e.placeResult(ctx, j, result)
	}
	if err != nil {
		result.Close()
		if j.target != nil {
			j.target.Discard()
		}
		if _, isCutOff := errors.AsType[cutOffError](err); !isCutOff && j.entry.State == legacy.Started {
			err = errors.Join(err, e.record(j, legacy.Failed))
		}
		return result, err
	}
	j.result = result
	return result, nil
}

type cutOffError struct{ error } // of a program stopped by the run

func (c cutOffError) Unwrap() error { return c.error }

// runProgram waits for a slot and executes the program. For a job without an output file, a success
// is also recorded, before the next program can start in the slot.
func (e *engine) runProgram(ctx context.Context, j *job) (*agent.Result, error) {
	e.ready.Add(1)
	defer e.ready.Add(-1)
	if err := e.acquireSlot(ctx, j); err != nil {
		return nil, err
	}
	defer e.releaseSlot(j)
	if e.starts.wait(ctx); e.hosts != nil {
		e.hosts.awaitCancellation(ctx)
	}
	ctx, done, err := e.monitor.start(ctx, j.status.ID, j.slot.slot)
	e.startOrder.pass(j.N)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", agent.ErrRelease, err)
	}
	defer done()

	before := e.statInput(j)
	if !before.HasSameMetadata(j.entry.Input) {
		j.entry.Input = before
	}
	j.entry = legacy.Entry{
		Job: j.entry.Job, Name: j.entry.Name, IsFile: j.IsFile || before.Exists(), Key: j.entry.Key, Generation: j.entry.Generation,
		Recipe: j.entry.Recipe, Version: e.version, Input: j.entry.Input, HasRun: true,
	}
	if j.target != nil {
		if j.targetWas == nil {
			j.targetWas = new(journal.Stat(j.target.Name))
		}
		j.entry.Target, j.entry.WroteTarget = *j.targetWas, j.wroteTarget
	}
	if err := e.record(j, legacy.Started); err != nil {
		return nil, err
	}
	x := e.launch(ctx, j)
	defer x.stderr.spool.Close()
	result, err := x.result, x.err
	if err != nil && ctx.Err() != nil {
		if e.Frontend == nil {
			e.logAttempt(j, &x.stderr, result, err)
		}
		e.updateSummary(func(sum *Summary) { sum.CutOff = append(sum.CutOff, j.name) })
		return result, cutOffError{fmt.Errorf("%w: %w", agent.ErrRelease, context.Cause(ctx))}
	}
	if err == errMoved {
		if result.Close(); j.target != nil {
			j.target.Discard() // may have the start of a large output
		}
		return nil, err
	}
	if errors.Is(err, command.ErrTooLarge) {
		err = finalError{e.tooLarge()}
	}
	e.inFlight.observe(x.Duration)
	if err != nil {
		isLast := !e.mayRetry(j, j.failures+1, err)
		if isLast {
			e.starts.countOutcome(j, false)
		}
		return result, cmp.Or(e.printAttempt(j, x, isLast), err)
	}
	if j.target == nil {
		e.starts.countOutcome(j, true)
	}
	if e.Frontend == nil {
		j.entry.LostFiles = result.Changed
	}
	return result, e.acceptResult(context.WithoutCancel(ctx), j, x)
}

// acceptResult records and prints a successful attempt. An output that the node will store is recorded
// first, since a resumed run can print the node's copy. Any other output is printed before the job counts
// as done.
func (e *engine) acceptResult(ctx context.Context, j *job, x *execution) error {
	isStored := e.Frontend == nil || e.mayStore(x.StdoutSize)
	if !isStored {
		if err := e.printAttempt(j, x, true); err != nil {
			return err
		}
		x.result.Close()
		if x.result.Output = command.BytesOutput(nil); e.Frontend.StoresOutputs {
			j.entry.Recipe = "" // a resumed run needs the output, so the job runs again
		}
	}
	err := e.stampResult(ctx, j, x.result)
	if err == nil && j.target == nil {
		err = e.recordResult(j)
	}
	if err == nil && isStored {
		err = e.printAttempt(j, x, true)
	}
	return err
}

// connectStreams connects the program's stdin, stdout and stderr, and sets the limit on the output.
func (e *engine) connectStreams(j *job, x *execution) Attempt {
	a := Attempt{Launch: x.Launch, StdinBlock: j.Stdin, Stderr: &x.stderr, Log: &x.log.Log, MaxOutput: e.MaxOutput}
	if e.sink != nil {
		stdout, stderr := e.sink.Start(&x.Execution)
		if a.Stdout, a.IsStreamed = stdout, stdout != nil && e.Frontend != nil; stderr != nil {
			a.Stderr = stderr
		}
	}
	switch {
	case e.isInputInArgs:
	case j.IsFile:
		a.StdinFile = j.name
	default:
		a.StdinText = j.name + "\n"
	}
	if j.target != nil && e.canSkipUpload(unlimited) {
		if e.LiftOutLimit {
			a.MaxOutput = unlimited
		}
		if e.Key == "" {
			a.Spill, a.Target = j.target.Create, j.target
		}
	}
	return a
}

const unlimited = 1 << 62

func (e *engine) tooLarge() error {
	return fmt.Errorf("%w: more than %s bytes; --max-output raises the limit", command.ErrTooLarge, jobs.Commas(e.MaxOutput))
}
