package shared

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/worker"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// maxResubmits bounds the recoverable errors of one job. With the client's own retries, it
	// covers about ten minutes of an unavailable node.
	maxResubmits  = 120
	resubmitDelay = time.Second
	// workerHeadStart is how long a job is left to workers after failing on this machine.
	workerHeadStart = 3 * time.Second
	// maxInspections bounds the failures on workers whose stderr is fetched for InspectFailure.
	maxInspections = 20
)

var (
	// ErrCancelled is the error of a job that a user has cancelled, and ErrCancelledEarlier that of a job
	// that was cancelled before this process submitted it.
	ErrCancelled        = errors.New("the job was cancelled")
	ErrCancelledEarlier = fmt.Errorf("%w earlier", ErrCancelled)

	errUnquoted  = errors.New("an earlier release submitted the job with its input unquoted")
	errInputLost = errors.New("the input or output was lost with a disk")
	errConflict  = errors.New("the job was submitted before with another input, or for this machine only; repeat the earlier command, or start over with --fresh or another --key")
)

// Spec describes a job.
type Spec struct {
	Key    string // the idempotency key
	Name   string // the input's name
	IsFile bool
	// Args is the command. Words is the command with the input inserted verbatim; see form.isVerbatim.
	Args, Words []string
	// ReleasedArgs is the command as it was submitted up to 0.5.0 if an empty cell (a column of the input) is a whole word
	// of a shell script. Args has '' for such a cell, and ReleasedArgs has nothing. It is nil if there is no such cell.
	ReleasedArgs []string
	OutputName   string
	// DoneID is the job's ID if an earlier invocation has recorded it as done.
	DoneID jobs.ID
	// IsFirst is closed when the run waits for this job before it can print more.
	IsFirst <-chan struct{}
}

// statusOrigin tracks whether a job's status may have been produced by an earlier invocation.
type statusOrigin int

const (
	noStatus              statusOrigin = iota // there is no status yet
	fromEarlierInvocation                     // the job has not been open since this process submitted it
	fromThisInvocation
)

// Job is one job at the node. Only ID may be called concurrently.
type Job struct {
	Spec
	// Status is the latest status.
	Status Status
	// WasCompleted is set if the job had completed before this process first submitted it.
	WasCompleted bool
	// Result is a successful attempt on this machine. The caller closes it.
	Result *exec.Result

	local         *runner.LocalShare // runs the job's attempts on this machine
	id            atomic.Pointer[jobs.ID]
	form          form // the variant of the submission that the node has accepted
	statusOrigin  statusOrigin
	observedAt    time.Time // when Status was received
	notBefore     time.Time // the job is left to workers until this time
	blobWaitStart time.Time // when the node began to wait for a blob from its peer
	failure       error     // error of the latest attempt on this machine
	isTooLarge    bool      // the node has refused the input

	seenTries   int // attempts by workers already reported to the user
	resubmits   int // resubmissions after recoverable errors
	refusals    int // temporary refusals by the node
	fetchErrors int // downloads that found the output missing or damaged
}

// NewJob returns a job that has not been submitted.
func NewJob(spec Spec, local *runner.LocalShare) *Job { return &Job{Spec: spec, local: local} }

// ID returns the job's ID, or zero before the node has responded.
func (j *Job) ID() jobs.ID {
	if id := j.id.Load(); id != nil {
		return *id
	}
	return jobs.ID{}
}

// MayHaveRunOnWorker reports whether the job was submitted with the files that a worker needs.
func (j *Job) MayHaveRunOnWorker() bool { return j.form.isAttached }

// observe records a job's status at the node.
func (j *Job) observe(s Status) {
	if s.ID == (jobs.ID{}) {
		return
	}
	if j.statusOrigin == noStatus {
		j.statusOrigin, j.WasCompleted = fromEarlierInvocation, s.Rank == jobs.Completed
		if s.Task != nil {
			j.seenTries = len(s.Task.Tries)
		}
	}
	j.Status, j.observedAt = s, time.Now()
	j.id.Store(new(s.ID))
}

// Step is a step in the life of a job at the node:
//
//	submit ──> dispatch ──> execute ──> CompletedHere
//	  ^        │  ^  │         │
//	  │        v  │  └─────────│──────> Completed, Submitted
//	  │        await           │
//	  └─ retry, lost lease ────┘
type Step int

const (
	stepSubmit   Step = iota // send the job to the node
	stepDispatch             // act on the job's status
	stepAwait                // wait for a change of status, or for a slot
	stepExecute              // run the program under a lease

	// Drive ends with one of these.

	Submitted     // the run is Detached
	CompletedHere // the node has accepted Job.Result
	Completed     // completed by a worker or by an earlier invocation
)

// Drive submits a job and follows it to its end. After an error, BackOff reports whether to call Drive again.
func (r *Run) Drive(ctx context.Context, j *Job) (step Step, err error) {
	defer j.local.Unreserve(false)
	for err == nil {
		switch step {
		case stepSubmit:
			step, err = stepDispatch, r.submit(ctx, j)
		case stepDispatch:
			step, err = r.dispatch(ctx, j)
		case stepAwait:
			step, err = r.await(ctx, j)
		case stepExecute:
			step, err = r.execute(ctx, j)
		default:
			return step, nil
		}
	}
	return 0, err
}

// isRecoverable reports whether submitting the job again may help. The only copy of a job or blob
// may have been on a lost disk; the run can recreate both, and the idempotency key prevents
// duplicates.
func isRecoverable(err error) bool {
	switch jobs.CodeOf(err) {
	case jobs.CodeNotFound, jobs.CodeNotCompleted, jobs.CodeNotUploaded:
		return true
	case jobs.CodeUnavailable:
		return isUnavailable(err)
	}
	lost := []error{worker.ErrLeaseLost, errInputLost, client.ErrOtherOutput, client.ErrDamaged}
	return isTemporary(err) || slices.ContainsFunc(lost, func(target error) bool { return errors.Is(err, target) })
}

// BackOff waits until a job may be driven again after err, or returns the error with which the job ends.
func (r *Run) BackOff(ctx context.Context, j *Job, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if !isRecoverable(err) {
		return err
	}

	j.local.PassTurn()
	if isTemporary(err) {
		j.refusals++
		j.local.SetWaitReason("The node refuses requests for now: " + err.Error() + ".")
		err = r.node.waitAfterRefusal(ctx, j.refusals, err)
		if err != nil && ctx.Err() == nil {
			r.cfg.Abort(err)
		}
		return err
	}

	j.resubmits++
	if j.resubmits > maxResubmits {
		err = fmt.Errorf("%s was submitted %d times: %w", j.Name, maxResubmits, err)
		r.cfg.Abort(err)
		return err
	}

	if j.resubmits == 1 {
		return nil
	}
	j.local.SetWaitReason("No node accepts the jobs yet: " + err.Error() + ".")
	return ctxtime.Sleep(ctx, resubmitDelay)
}

// submit fetches the status of a job that is recorded as done, and otherwise submits the job.
func (r *Run) submit(ctx context.Context, j *Job) error {
	isDone := j.DoneID != jobs.ID{}
	if isDone && j.resubmits == 0 { // unlike a submission, a lookup by ID needs no upload and no write at the node
		status, err := r.queue.Result(ctx, j.DoneID)
		if err != nil && jobs.CodeOf(err) != jobs.CodeNotFound {
			return err
		}
		if status.Rank == jobs.Completed {
			j.observe(status)
			return nil
		}
	}

	status, err := r.submitter.submit(ctx, j)
	if err == errConflict && isDone { // for example, an attached script has changed
		status, err = r.queue.Lease(ctx, j.DoneID)
	}
	if err == nil {
		j.local.SetWaitReason("")
	}

	j.observe(status)
	return err
}

// abortUnlessJobSpecific ends the run if the node's refusal of one job applies to all jobs. It returns err.
func (c *Config) abortUnlessJobSpecific(ctx context.Context, err error) error {
	_, isFileError := errors.AsType[*fs.PathError](err)
	code := jobs.CodeOf(err)
	isSpecific := isFileError || code == jobs.CodeTooLarge || code == jobs.CodeInvalid
	if !isSpecific && !isRecoverable(err) && ctx.Err() == nil {
		c.Abort(err)
	}
	return err
}

// dispatch chooses the next step from a job's status.
func (r *Run) dispatch(ctx context.Context, j *Job) (Step, error) {
	s := &j.Status
	r.inspectFailure(ctx, j)
	r.noteRemoteRetries(j)

	if s.Lease != nil {
		return stepExecute, nil
	}

	j.local.PassTurn()

	// The node may have failed the job under an earlier invocation's lower retry limit. If this machine has
	// resubmitted the job in order to retry it, the job is reopened.
	hasRetryHere := !j.form.isOpenToWorkers && j.failure != nil
	mayReopen := j.statusOrigin == fromEarlierInvocation || hasRetryHere
	switch {
	case r.cfg.Mode == Detached:
		return Submitted, nil
	case s.Rank == jobs.Completed:
		return Completed, nil
	case s.Missing:
		return 0, errInputLost
	case s.Rank == jobs.Cancelled && j.statusOrigin == fromEarlierInvocation:
		return 0, ErrCancelledEarlier
	case s.Rank == jobs.Cancelled:
		return 0, ErrCancelled
	case s.Rank == jobs.Failed && j.form.isVerbatim && j.statusOrigin == fromEarlierInvocation:
		return 0, errUnquoted // a retry on a worker would execute the input as code again
	case s.Rank == jobs.Failed && mayReopen:
		if err := r.queue.Retry(ctx, s.ID); err != nil {
			return 0, err
		}
		j.statusOrigin, j.failure = fromThisInvocation, nil
		return stepSubmit, nil
	case s.Rank == jobs.Failed:
		return 0, r.finalFailure(ctx, j)
	}

	j.statusOrigin = fromThisInvocation
	return stepAwait, nil
}

// OutputTooLargeError is the node's refusal of a successful attempt's output.
type OutputTooLargeError struct{ text string }

func (e *OutputTooLargeError) Error() string { return e.text }

// execute has this machine run a job under the lease in its status, and reports the outcome.
func (r *Run) execute(ctx context.Context, j *Job) (Step, error) {
	lease := j.Status.Lease
	j.Status.Lease, j.statusOrigin = nil, fromThisInvocation
	var failure error
	err := worker.Drive(ctx, lease, func(ctx context.Context) (*exec.Result, error) {
		if j.Result != nil { // an earlier attempt succeeded, but its report failed; report that result again
			j.local.Unreserve(false)
			return j.Result, nil
		}
		result, err := j.local.Attempt(ctx, j.Status.ID, j.form.isOpenToWorkers)
		if err == nil {
			j.Result = result
		} else if ctx.Err() == nil && !errors.Is(err, exec.ErrRelease) {
			failure = err
		}
		return result, err
	}, func(refusal error) { r.reportNoSpace(j, refusal) })
	j.local.SetWaitReason("")

	_, isRefused := errors.AsType[*worker.ReportError](err)
	switch {
	case err == nil:
		return CompletedHere, nil
	case ctx.Err() != nil || isRecoverable(err):
		return 0, err
	case isRefused && jobs.CodeOf(err) == jobs.CodeTooLarge && j.Result != nil && j.Result.Output != nil:
		err = joberr.Final(&OutputTooLargeError{r.cfg.describeTooLarge("the output", j.Result.Output.Size())})
		_ = lease.Fail(ctx, j.Result, err) // if this fails, the lease expires
		return 0, err
	case isRefused:
		_ = lease.Release(ctx) // on failure the lease expires
		return 0, r.cfg.abortUnlessJobSpecific(ctx, err)
	case failure == nil:
		return 0, err
	case exec.IsFinal(failure):
		return 0, failure
	}
	j.failure = failure
	if !j.form.isOpenToWorkers {
		j.local.AwaitRetry(ctx, failure)
		return stepSubmit, context.Cause(ctx)
	}
	j.notBefore = time.Now().Add(workerHeadStart)
	status, err := r.queue.Status(ctx, j.Status.ID, 0)
	j.observe(status)
	if err == nil && !status.Ended() {
		r.node.notice(fmt.Sprintf("%s: %s; retrying", j.Name, exec.WithoutQuote(failure)))
	}
	return stepDispatch, err
}

func (r *Run) reportNoSpace(j *Job, refusal error) {
	j.local.SetWaitReason(fmt.Sprintf("%s: %v.", api.ExplainNoRoom, refusal))
	r.noSpaceNotice.Do(func() {
		r.node.notice(fmt.Sprintf("%s: the node has no room for the output, which is sent again for up to 10 minutes: %v", j.Name, refusal))
	})
}

// inspectFailure passes a worker's new failure to the engine.
func (r *Run) inspectFailure(ctx context.Context, j *Job) {
	t := j.Status.Task
	if t == nil || j.failure != nil || len(t.Tries) <= j.seenTries {
		return
	}
	tries := t.Tries[j.seenTries:]
	i := slices.IndexFunc(tries, func(try jobs.Try) bool { return try.Error != "" && !try.Lost && try.Worker != r.cfg.Worker })
	if i < 0 || r.inspections.Add(1) > maxInspections {
		return
	}
	stderr, _ := r.queue.Stderr(ctx, j.Status.ID) // on failure, the attempt's error still has the most relevant line of stderr
	j.local.InspectFailure(tries[i], stderr)
}

// noteRemoteRetries reports the workers' failed attempts, except a final failure.
func (r *Run) noteRemoteRetries(j *Job) {
	if j.Status.Task == nil {
		return
	}
	tries := j.Status.Task.Tries
	for i := j.seenTries; i < len(tries); i++ {
		try := tries[i]
		isLast := i == len(tries)-1 && j.Status.Ended()
		if i > 0 && try.Error != "" && try.Error == tries[i-1].Error {
			try.Error = "the same error again"
		}
		if try.Error != "" && try.Worker != r.cfg.Worker && !isLast {
			r.node.notice(fmt.Sprintf("%s: %s (on %s); retrying", j.Name, try.Error, try.Worker))
		}
	}
	j.seenTries = len(tries)
}

// WorkerFailure is the error of a job whose last attempt was on a worker.
type WorkerFailure struct{ joberr.Failed }

func (f *WorkerFailure) Unwrap() error { return &f.Failed }

// finalFailure returns the error of a job that the node records as failed.
func (r *Run) finalFailure(ctx context.Context, j *Job) error {
	lastWorker := j.Status.Task.LastTry().Worker
	wasHere := lastWorker == "" || lastWorker == r.cfg.Worker
	if j.failure != nil && wasHere {
		return j.failure
	}
	stderr, err := r.queue.Stderr(ctx, j.Status.ID)
	if err != nil && ctx.Err() != nil {
		return err
	}
	if isTemporary(err) {
		return err
	}
	return &WorkerFailure{joberr.Failed{Reason: j.Status.Err, Stderr: stderr}}
}
