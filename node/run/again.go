package run

import (
	"context"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// A job, its input or its output may have been on one disk only, of a node that is away or
// gone. The run has all that is needed to make them again, and a job that is submitted again
// under its key exists once. So that is the one answer to all of these.

const (
	// maxSetbacks is how often one job is submitted again, setbackWait apart. With the waits of
	// the client that is about ten minutes of a node that answers "unavailable".
	maxSetbacks = 120
	setbackWait = time.Second
)

var (
	errLost    = errors.New("the job was cancelled, or nothing was heard of this process for too long")
	errMissing = errors.New("its input was only on a disk that is gone")
)

// setback reports whether submitting the job again may mend err.
func setback(err error) bool {
	if e, ok := errors.AsType[*jobs.Error](err); ok {
		switch e.Code {
		case jobs.CodeNotFound, jobs.CodeNotCompleted, jobs.CodeNotUploaded:
			return true
		case jobs.CodeUnavailable:
			return e.RetryAfter < client.MaxRetryAfter // else an operator has to act
		}
	}
	return errors.Is(err, errLost) || errors.Is(err, errMissing) || errors.Is(err, client.ErrOtherOutput)
}

// mend does a job again and calls fetch for its output, for as long as err, and then the error
// of that, is a setback. It returns the last error.
func (r *run) mend(j *job, err error, fetch func(*job) error) error {
	defer func() {
		if j.unsent != nil {
			_ = j.unsent.Output.Close() // another worker was faster, or the run is over
			j.unsent = nil
		}
	}()
	for setback(err) && r.ctx.Err() == nil {
		j.begin()
		if j.setbacks++; j.setbacks > maxSetbacks {
			r.stop(fmt.Errorf("%s was submitted %d times: %w", j.Name, maxSetbacks, err))
			break
		}
		why := err.Error()
		j.setback.Store(&why)
		if j.setbacks > 1 && !r.sleep(setbackWait) {
			return context.Cause(r.ctx)
		}
		if err = r.do(j); err == nil {
			err = fetch(j)
		}
	}
	return err
}
