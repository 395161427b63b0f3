package run

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/node/agent"
	"workmanager/node/internal/legacy"
	"workmanager/web/client"
)

// state is a step in the life of a job of "workmanager run". The run submits the job to the node under an
// idempotency key. The run then leases and executes the job itself, unless a worker is first:
//
//	admit ──> submit ──> dispatch ──> execute ──> print ──> done
//	  ^         ^         │  ^  │        │          ^
//	  │         │         v  │  v        │          │
//	  │         │         await collect ─│──────────┘
//	  │         └─ retry, lost lease ────┘
//	  └─ the stored result is unusable (from dispatch, collect or print)
type state int

const (
	stateAdmit    state = iota // lock the job and choose its key
	stateSubmit                // send the job to the node
	stateDispatch              // act on the job's status
	stateAwait                 // wait for a change of status, or for a slot
	stateExecute               // run the program under a lease
	stateCollect               // fetch an output produced earlier or elsewhere
	statePrint                 // write the output to stdout, in the order of the inputs
	stateDone
)

const (
	// maxResubmits bounds the recoverable errors of one job. With the client's own retries, it
	// covers about ten minutes of an unavailable node.
	maxResubmits  = 120
	resubmitDelay = time.Second
	// leaseWait is how long a job waits for another worker, which may have died, before requesting the
	// lease again.
	leaseWait = 2 * time.Second
	// pollsPerSecond bounds the status requests of a shared run.
	pollsPerSecond = 100
	// arrivalTimeout is how long a node may wait for a blob from the peer, which may be dead, before
	// the job is submitted again.
	arrivalTimeout = 3 * time.Second
)

var (
	errInputLost = errors.New("the input or output was lost with a disk")
	// ErrJobCancelled is the error of a job cancelled by a user.
	ErrJobCancelled = errors.New("the job was cancelled; --fresh starts the run over, with this job")
	errConflict     = errors.New("the job was submitted before with another input, or for this machine only; repeat the earlier command, or start over with --fresh or another --key")
)

// drive advances a job from state s to state until, or to an error.
func (e *engine) drive(ctx context.Context, j *job, s, until state) error {
	defer e.release(j)
	for s < until {
		next, err := e.step(ctx, j, s)
		if err != nil {
			if err = e.backOff(ctx, j, err); err != nil {
				return err
			}
			next = stateSubmit
		}
		s = next
	}
	return nil
}

func (e *engine) step(ctx context.Context, j *job, s state) (state, error) {
	switch s {
	case stateAdmit:
		return e.admit(ctx, j)
	case stateSubmit:
		return e.submit(ctx, j)
	case stateDispatch:
		return e.dispatch(ctx, j)
	case stateAwait:
		return e.await(ctx, j)
	case stateExecute:
		return e.execute(ctx, j)
	case stateCollect:
		return e.collect(ctx, j)
	default:
		return e.print(ctx, j)
	}
}

// release frees a job's resources, except an output waiting to be printed.
func (e *engine) release(j *job) {
	e.startOrder.pass(j.N)
	e.releaseSlot(j)
	j.result.Close()
	j.result = nil
	if j.target != nil {
		j.target.Discard()
	}
	if j.isLocked {
		e.journal.Unlock(j.entry.Job)
		j.isLocked = false
	}
}

// isRecoverable reports whether submitting the job again may help. The only copy of a job or blob
// may have been on a lost disk; the run can recreate both, and the idempotency key prevents
// duplicates.
func (e *engine) isRecoverable(err error) bool {
	switch jobs.CodeOf(err) {
	case jobs.CodeNotFound, jobs.CodeNotCompleted, jobs.CodeNotUploaded:
		return true
	case jobs.CodeUnavailable:
		return isUnavailable(err)
	}
	if e.shouldWait(err) {
		return true
	}
	return errors.Is(err, agent.ErrLeaseLost) || errors.Is(err, errInputLost) || errors.Is(err, client.ErrOtherOutput) || errors.Is(err, client.ErrDamaged)
}

// backOff waits before a job is resubmitted after err, or returns an error if the job ends.
func (e *engine) backOff(ctx context.Context, j *job, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if !e.isRecoverable(err) {
		return err
	}
	e.startOrder.pass(j.N)
	if e.shouldWait(err) {
		j.refusals++
		j.waitFor("The node refuses requests for now: " + err.Error() + ".")
		if err = e.waitAfterRefusal(ctx, j.refusals, err); err != nil && ctx.Err() == nil {
			return e.abort(err)
		}
		return err
	}
	if j.resubmits++; j.resubmits > maxResubmits {
		return e.abort(fmt.Errorf("%s was submitted %d times: %w", j.name, maxResubmits, err))
	}
	if j.resubmits == 1 {
		return nil
	}
	j.waitFor("No node accepts the jobs yet: " + err.Error() + ".")
	return ctxtime.Sleep(ctx, resubmitDelay)
}

// submit sends a job to the node. The node refuses a known key with a different command or files, so
// submit tries each form (with or without attached files) that an earlier invocation may have used.
func (e *engine) submit(ctx context.Context, j *job) (state, error) {
	if j.isReused && j.resubmits == 0 && j.entry.ID != (jobs.ID{}) { // saves the upload and a write
		status, err := e.queue.Result(ctx, j.entry.ID)
		if err != nil && jobs.CodeOf(err) != jobs.CodeNotFound || status.Rank == jobs.Completed {
			e.observe(j, status)
			return stateDispatch, err
		}
	}
	for _, f := range e.forms(j) {
		task, err := e.task(ctx, j, f)
		if errors.Is(err, errNotPortable) {
			continue
		}
		var status Status
		if err == nil {
			if status, err = e.send(ctx, j, task, f); err != nil && jobs.CodeOf(err) != jobs.CodeConflict {
				err = e.classifyRefusal(ctx, err)
			}
		}
		switch code := jobs.CodeOf(err); {
		case code == jobs.CodeConflict:
			continue
		case code == jobs.CodeTooLarge && f.isAttached && j.IsFile && !j.isTooLarge: // the node has not announced a limit
			j.isTooLarge = true
			return stateSubmit, nil
		case err != nil:
			return 0, err
		}
		j.isOpenToWorkers, j.isAttached = f.isOpenToWorkers, f.isAttached
		j.waitFor("")
		e.observe(j, status)
		return stateDispatch, nil
	}
	if j.entry.State == legacy.Done { // with another version of an attached script, for example
		status, err := e.queue.Lease(ctx, j.entry.ID)
		e.observe(j, status)
		return stateDispatch, err
	}
	return 0, errConflict
}

// classifyRefusal ends the run if the node's refusal of one job applies to all jobs.
func (e *engine) classifyRefusal(ctx context.Context, err error) error {
	_, isFileError := errors.AsType[*fs.PathError](err)
	if code := jobs.CodeOf(err); isFileError || e.isRecoverable(err) || code == jobs.CodeTooLarge || code == jobs.CodeInvalid || ctx.Err() != nil {
		return err
	}
	return e.abort(err)
}

// observe records a job's status at the node.
func (e *engine) observe(j *job, s Status) {
	if s.ID == (jobs.ID{}) {
		return
	}
	if !j.hasStatus {
		j.hasStatus, j.mayReopen = true, true
		j.wasDoneBefore = j.isReused || s.Rank == jobs.Completed
		if s.Task != nil {
			j.seenTries = len(s.Task.Tries)
		}
	}
	j.status, j.observedAt = s, time.Now()
	j.submitted.Store(new(s.ID))
}

// redo gives a job a new key, because the result under the present key is unusable.
func (e *engine) redo(j *job) (state, error) {
	j.mustRedo = true
	return stateAdmit, nil
}

// dispatch chooses the next state from a job's status.
func (e *engine) dispatch(ctx context.Context, j *job) (state, error) {
	s := &j.status
	e.suggestWith(ctx, j)
	e.noteRemoteRetries(j)
	if s.Lease != nil {
		return stateExecute, nil
	}
	e.startOrder.pass(j.N)
	switch {
	case e.Detach:
		return stateDone, nil
	case s.Rank == jobs.Completed:
		return stateCollect, nil
	case s.Missing:
		return 0, errInputLost
	case s.Rank == jobs.Cancelled && e.Key == "" && j.mayReopen && e.past.WasCancelled:
		return e.redo(j) // the user cancelled the run, and has now resumed the run
	case s.Rank == jobs.Cancelled:
		return 0, ErrJobCancelled
	case s.Rank == jobs.Failed && (j.mayReopen || !j.isOpenToWorkers && j.failure != nil):
		// The failure is from an earlier invocation, or the job has the earlier invocation's lower number
		// of retries.
		if err := e.queue.Retry(ctx, s.ID); err != nil {
			return 0, err
		}
		j.mayReopen, j.failure = false, nil
		return stateSubmit, nil
	case s.Rank == jobs.Failed:
		return 0, e.remoteFailure(ctx, j)
	}
	j.mayReopen = false
	return stateAwait, nil
}

// await waits while a job is open and not leased to this process.
func (e *engine) await(ctx context.Context, j *job) (state, error) {
	s := j.status
	if !j.isOpenToWorkers { // another process has the lease, or the queue is paused
		_, err := e.queue.Status(ctx, s.ID, leaseWait)
		return stateSubmit, err
	}
	if s.Arriving == "" || j.arriving.IsZero() {
		j.arriving = time.Now()
	} else if time.Since(j.arriving) > arrivalTimeout {
		return 0, errInputLost
	}
	ended, isFollowed, unwatch := e.follower.watch(s.ID)
	defer unwatch()
	var slots <-chan *grant
	var withdraw, isFirst <-chan struct{}
	withdrawRequest := func() {}
	if e.Elsewhere || s.Leased || s.Arriving != "" || time.Now().Before(j.notBefore) {
		isFirst = j.isFirst // delivery waits for this job, so follow the job closely
	} else {
		w := e.pool.request(claim{order: j.N})
		slots, withdraw, withdrawRequest = w.granted, e.localOnly, func() { e.pool.cancel(w) }
		defer withdrawRequest()
	}
	poll := time.NewTimer(max(time.Duration(e.inFlight.size())*time.Second/pollsPerSecond, time.Second/4))
	defer poll.Stop()
	var next Status
	var err error
	select {
	case next = <-ended:
		next, err = e.confirm(ctx, next)
	case <-withdraw:
		return stateSubmit, nil
	case j.slot = <-slots:
		if next, err = e.queue.Lease(ctx, s.ID); next.Lease == nil {
			if next.Leased || next.Ended() {
				e.pool.preferLatest()
			}
			e.releaseSlot(j)
			j.notBefore = time.Now().Add(time.Second)
		}
	case <-poll.C:
		withdrawRequest()
		next, err = e.queue.Status(ctx, s.ID, 0)
	case <-isFirst:
		next, err = e.followFirst(ctx, j, ended, isFollowed)
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		if ctx.Err() != nil && (s.Leased || e.Elsewhere) {
			e.updateSummary(func(sum *Summary) { sum.Elsewhere++ })
		}
		return 0, err
	}
	e.observe(j, next)
	return stateDispatch, nil
}

// confirm returns the present status of a job that the follower has reported. A failure may be
// outdated, because the job was reopened.
func (e *engine) confirm(ctx context.Context, s Status) (Status, error) {
	if s.Rank == jobs.Completed {
		return s, nil
	}
	return e.queue.Result(ctx, s.ID)
}

// followFirst returns the next status of the job for which delivery waits. In a busy run every job
// is first in turn, so the follower gets a second to report the end.
func (e *engine) followFirst(ctx context.Context, j *job, ended <-chan Status, isFollowed bool) (Status, error) {
	if !isFollowed || e.inFlight.size() <= maxConcurrentIO {
		return e.queue.Status(ctx, j.status.ID, time.Second)
	}
	select {
	case s := <-ended:
		return e.confirm(ctx, s)
	case <-time.After(time.Second - time.Since(j.observedAt)):
	case <-ctx.Done():
	}
	return e.queue.Status(ctx, j.status.ID, 0)
}

// noteRemoteRetries reports the workers' failed attempts, except a final failure.
func (e *engine) noteRemoteRetries(j *job) {
	if j.status.Task == nil {
		return
	}
	tries := j.status.Task.Tries
	for i := j.seenTries; i < len(tries); i++ {
		isLast := i == len(tries)-1 && j.status.Ended()
		if t := tries[i]; t.Error != "" && t.Worker != e.Worker && !isLast {
			e.Observer.Notice(fmt.Sprintf("%s: %s (on %s); retrying", j.name, t.Error, t.Worker))
		}
	}
	j.seenTries = len(tries)
}

// remoteFailure returns the error of a job recorded as failed at the node.
func (e *engine) remoteFailure(ctx context.Context, j *job) error {
	if t := j.status.Task; j.failure != nil && (t == nil || len(t.Tries) == 0 || t.Tries[len(t.Tries)-1].Worker == e.Worker) {
		return j.failure
	}
	stderr, err := e.queue.Stderr(ctx, j.status.ID)
	if err != nil && ctx.Err() != nil || e.shouldWait(err) {
		return err
	}
	e.log(j, stderr)
	if err := e.record(j, legacy.Failed); err != nil {
		return err
	}
	return &client.Failed{Reason: j.status.Err, Stderr: stderr}
}
