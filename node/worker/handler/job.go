package handler

import (
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
	"workmanager/web/api"
	"workmanager/web/api/handlerwire"
	"workmanager/web/client"
)

// ErrLocal marks an error with this machine's temporary files. The job is not at fault.
var ErrLocal = errors.New("cannot pass data to or from a handler")

// StopError is the failure of a handler that has asked to release its job, since the worker's stop may be the cause.
type StopError struct{ Reason string }

func (e *StopError) Error() string { return e.Reason }

// Job is a leased job for a handler.
type Job struct {
	*client.Leased
	Input   *io.SectionReader
	TempDir string // holds an output that is too large for memory
	// Log receives the job's stderr: the process's output, followed by any traceback. If the process is shared with other
	// jobs, Log receives only the traceback.
	Log *command.Tail
	// IsStarted is set by Pool.Run if a process may have called the job's handler.
	IsStarted bool
	// IsTextWhole is set by Pool.Run if the process has sent the job's outcome, and so all text that the handler emitted.
	IsTextWhole bool
	// OnCrash is called by Pool.Run if the job's process crashes, unless the pool has killed it. The jobs of a shared
	// process get the same pointer.
	OnCrash func(*exec.Crash)
	// ReportStart is called for a start frame. It records the start at the nodes, and reports whether an earlier attempt
	// has started the job. After an error the job is cancelled, with that error as the cause.
	ReportStart func(context.Context) (isAlreadyStarted bool, err error)
	// IsStartConfirmed is set by Pool.Run if a process has received a started frame without AlreadyStarted.
	IsStartConfirmed bool
}

func (j *Job) info() *handlerwire.JobInfo {
	args := make([]jobs.Arg, len(j.Args))
	for i, arg := range j.Args {
		args[i] = jobs.Arg(arg)
	}
	return &handlerwire.JobInfo{
		ID: j.ID.String(), Kind: j.Kind, Name: j.Name, Attempt: j.Attempt, Args: args, Timeout: j.Needs.Timeout.Seconds(),
		RetriesLeft: j.RetriesLeft, Group: j.Group, Label: j.Label, Headers: j.Headers, OffersStart: true,
	}
}

// outcome is how a job has ended in a process: with an output or with an error.
type outcome struct {
	output    *command.Output
	mediaType string
	err       error
	traceback []byte
	crash     *exec.Crash // see process.crash

	isUnstarted   bool // the job was cancelled while it waited for its handler to begin
	isBystander   bool // the process was killed because of another job, which was cancelled
	isFromProcess bool // the outcome has arrived in a frame
}

// readOutcome reads the body of a done, fail or snooze frame. After an error, no more frames can be read.
func readOutcome(f handlerwire.Frame, body io.Reader, tempDir string) (o outcome, err error) {
	switch f.Type {
	case handlerwire.Done:
		return readOutput(f, body, tempDir)
	case handlerwire.Snooze:
		if f.Error != "" {
			return outcome{err: &StopError{Reason: f.Error}}, nil
		}
		if f.Scope == api.ScopeKind {
			return outcome{err: client.SnoozeAll(toDelay(f.Delay))}, nil
		}
		return outcome{err: client.Snooze(toDelay(f.Delay))}, nil
	}
	if _, err := io.CopyN(io.Discard, body, max(0, f.Bytes-jobs.MaxStderrBytes)); err != nil {
		return o, err
	}
	o.traceback, err = io.ReadAll(body)
	o.err = errors.New(f.Error)
	if f.Final {
		o.err = client.Permanent(o.err)
	} else if f.RetryAfter != nil {
		o.err = client.RetryAfter(o.err, toDelay(*f.RetryAfter))
	}
	return o, err
}

func readOutput(f handlerwire.Frame, body io.Reader, tempDir string) (outcome, error) {
	if f.Bytes > exec.MaxOutput {
		return outcome{}, fmt.Errorf("%w: an output of %d bytes; the limit is %d", handlerwire.ErrMalformed, f.Bytes, int64(exec.MaxOutput))
	}
	if _, _, err := mime.ParseMediaType(f.MediaType); err != nil && f.MediaType != "" {
		return outcome{err: client.Permanent(fmt.Errorf("invalid media type %q: %w", jobs.Clip(f.MediaType), err))}, nil
	}
	output, saveErr := command.ReadOutput(body, nil, nil, tempDir, f.Bytes)
	if _, err := io.Copy(io.Discard, body); err != nil { // the stream has ended within the body
		if saveErr == nil {
			_ = output.Close() // the output is discarded
		}
		return outcome{}, err
	}
	if saveErr != nil {
		return outcome{err: fmt.Errorf("%w: %w", ErrLocal, saveErr)}, nil
	}
	return outcome{output: output, mediaType: f.MediaType}, nil
}

func toDelay(seconds float64) time.Duration {
	return time.Duration(min(max(seconds, 0), jobs.MaxRetryDelay.Seconds()) * float64(time.Second))
}

// crashOutcome returns the outcome of a job whose process has ended because of cause.
func crashOutcome(job *Job, cause error) outcome {
	err := fmt.Errorf("%w: %w", errCrashed, cause)
	if line := CauseLine(job.Log.Last(recentBytes)); line != "" {
		err = fmt.Errorf("%w: %s", err, line)
	}
	return outcome{err: err}
}
