package shared

import (
	"context"
	"time"

	"workmanager/jobs"
)

const (
	// leaseWait is how long a job waits for another worker, which may have died, before requesting the
	// lease again.
	leaseWait = 2 * time.Second
	// PollsPerSecond bounds the status requests of a run.
	PollsPerSecond = 100
	// peerBlobTimeout is how long a node may wait for a blob from the peer, which may be dead, before
	// the job is submitted again.
	peerBlobTimeout = 3 * time.Second
	// explainTimeout is how long the node may take to explain why a job waits.
	explainTimeout = time.Second
)

// LeftToWorkers returns the number of jobs that workers keep running after an interruption.
func (r *Run) LeftToWorkers() int { return int(r.leftToWorkers.Load()) }

// await waits while a job is open and not leased to this process.
func (r *Run) await(ctx context.Context, j *Job) (Step, error) {
	s := j.Status
	if !j.form.isOpenToWorkers { // another process has the lease, or the queue is paused
		_, err := r.queue.Status(ctx, s.ID, leaseWait)
		return stepSubmit, err
	}
	if s.Arriving == "" || j.blobWaitStart.IsZero() {
		j.blobWaitStart = time.Now()
	} else if time.Since(j.blobWaitStart) > peerBlobTimeout {
		return 0, errInputLost
	}
	ended, isFollowed, unwatch := r.follower.watch(s.ID)
	defer unwatch()

	// isWithdrawn is closed when the run takes its jobs away from the workers; see KeepFromWorkers.
	var hasSlot, isWithdrawn, isFirst <-chan struct{}
	if r.mayLease(j) {
		hasSlot, isWithdrawn = j.local.Reserve(), r.submitter.localOnly
	} else {
		isFirst = j.IsFirst
	}
	poll := time.NewTimer(max(time.Duration(r.cfg.Load.Size())*time.Second/PollsPerSecond, time.Second/4))
	defer poll.Stop()

	var next Status
	var err error
	select {
	case next = <-ended:
		j.local.Unreserve(false)
		next, err = r.refreshUnlessCompleted(ctx, next)
	case <-isWithdrawn:
		j.local.Unreserve(false)
		return stepSubmit, nil
	case <-hasSlot:
		next, err = r.lease(ctx, j)
	case <-poll.C:
		j.local.Unreserve(false)
		next, err = r.queue.Status(ctx, s.ID, 0)
	case <-isFirst:
		next, err = r.awaitNextToPrint(ctx, j, ended, isFollowed)
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err == nil {
		j.observe(next)
		return stepDispatch, nil
	}
	isWithWorkers := s.Leased || r.cfg.Mode == Elsewhere
	if ctx.Err() != nil && isWithWorkers {
		r.leftToWorkers.Add(1)
	}
	return 0, err
}

// mayLease reports whether this machine should try to lease an open job.
func (r *Run) mayLease(j *Job) bool {
	isAvailable := !j.Status.Leased && j.Status.Arriving == ""
	return isAvailable && r.cfg.Mode != Elsewhere && !time.Now().Before(j.notBefore)
}

// lease requests the lease of a job that has a slot, and frees the slot if a worker leased the job first.
func (r *Run) lease(ctx context.Context, j *Job) (Status, error) {
	s, err := r.queue.Lease(ctx, j.Status.ID)
	if s.Lease == nil {
		j.local.Unreserve(s.Leased || s.Ended())
		j.notBefore = time.Now().Add(time.Second)
	}
	return s, err
}

// refreshUnlessCompleted returns the present status of a job that the follower has reported as ended. Unless the job has
// completed, it asks the node again, because a failed job may have been reopened since.
func (r *Run) refreshUnlessCompleted(ctx context.Context, s Status) (Status, error) {
	if s.Rank == jobs.Completed {
		return s, nil
	}
	return r.queue.Result(ctx, s.ID)
}

// awaitNextToPrint returns a new status of the job whose output is next to be printed. In a busy run every job reaches that
// position in turn, and a request for each would be costly. In such a run, awaitNextToPrint therefore waits up to a second
// for the follower to report the job, and only then asks the node.
func (r *Run) awaitNextToPrint(ctx context.Context, j *Job, ended <-chan Status, isFollowed bool) (Status, error) {
	if !isFollowed || r.cfg.Load.Size() <= maxConcurrentIO {
		return r.queue.Status(ctx, j.Status.ID, time.Second)
	}
	select {
	case s := <-ended:
		return r.refreshUnlessCompleted(ctx, s)
	case <-time.After(time.Second - time.Since(j.observedAt)):
	case <-ctx.Done():
	}
	return r.queue.Status(ctx, j.Status.ID, 0)
}

// Explain returns why a job waits, or "" if the reason is unknown.
func (r *Run) Explain(ctx context.Context, id jobs.ID) string {
	limited, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	reason, _ := r.queue.Explain(limited, id) // the reason is "" after an error
	if limited.Err() != nil {
		return "No node answers. The run continues when one does."
	}
	return reason
}
