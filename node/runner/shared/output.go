package shared

import (
	"context"
	"errors"
	"io"

	"workmanager/jobs"
	"workmanager/web/client"
)

// maxFetches is how often a completed job's output may be unavailable before it counts as lost.
const maxFetches = 3

// ErrPurged is returned for a completed job that a user has erased.
var ErrPurged = errors.New("the job was purged")

// Describe fetches the full Status of a Completed job if Status.Task is nil, as it may be after a batched request.
func (r *Run) Describe(ctx context.Context, j *Job) error {
	if j.Status.Task != nil {
		return nil
	}
	status, err := r.queue.Status(ctx, j.Status.ID, 0)
	if err != nil {
		return err
	}
	j.observe(status)
	switch {
	case status.Rank != jobs.Completed:
		return jobs.Errorf(jobs.CodeNotCompleted, "the node has lost the result")
	case status.Task == nil:
		return ErrPurged
	}
	return nil
}

// IsOutputLost reports whether the node cannot deliver the job's output. Describe must have been called.
func (j *Job) IsOutputLost() bool {
	t := j.Status.Task
	hasExpired := t.Expired && t.Output.Size > 0
	return hasExpired || j.fetchErrors >= maxFetches
}

// Download calls f within the limit on concurrent transfers. f is expected to call Fetch.
func (r *Run) Download(ctx context.Context, f func() error) error { return r.transfers.do(ctx, f) }

// Fetch writes the output of a completed job to w.
func (r *Run) Fetch(ctx context.Context, j *Job, w io.Writer) error {
	if j.Status.Output != nil {
		_, err := w.Write(j.Status.Output)
		return err
	}
	err := r.queue.Output(ctx, j.Status.ID, w)
	if jobs.CodeOf(err) == jobs.CodeNotCompleted || errors.Is(err, client.ErrDamaged) {
		j.fetchErrors++
	}
	return err
}

// Stderr returns the stored stderr of an ended job.
func (r *Run) Stderr(ctx context.Context, j *Job) ([]byte, error) {
	if j.Status.HasStderr {
		return j.Status.Stderr, nil
	}
	return r.queue.Stderr(ctx, j.Status.ID)
}
