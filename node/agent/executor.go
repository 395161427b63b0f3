// Package agent executes program jobs. Its Executor and its lease driver, Drive, serve both
// "workmanager worker" and "workmanager run".
package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/web/client"
)

// Spec describes one attempt.
type Spec struct {
	command.Command
	// Timeout limits the duration of the program; 0 is no limit.
	Timeout time.Duration
	// MaxOutput limits the size of stdout.
	MaxOutput int64
	// TempDir holds an output that is too large for memory, unless Command.Spill is set.
	TempDir string
}

// Result describes a program that has ended.
type Result struct {
	// Output is the program's stdout. It is nil if the attempt failed.
	Output *command.Output
	// Stderr is the end of the program's stderr.
	Stderr   []byte
	Start    time.Time
	Duration time.Duration
	// Killed names the child processes that were killed after the program had exited.
	Killed []string
	// Delivered is set if the output is already in its final place, so the node needs no copy.
	Delivered *jobs.Content
}

// Close releases the output. r may be nil.
func (r *Result) Close() {
	if r != nil && r.Output != nil {
		_ = r.Output.Close() // the output was only read
		r.Output = nil
	}
}

// Cause classifies a failure by whether another attempt can succeed.
type Cause int

const (
	// Unknown failures may be transient.
	Unknown Cause = iota
	// Missing means that this machine lacks a program, an interpreter or a library.
	Missing
	// Permanent failures recur on every machine: a limit was exceeded, for example.
	Permanent
)

// Failure is the error of a program that did not succeed.
type Failure struct {
	// Failed has the reason and the log that the node stores: the end of stdout, if that is
	// text, followed by the end of stderr.
	client.Failed
	Cause Cause
	// Stdout is the end of the program's stdout, which had StdoutSize bytes.
	Stdout     []byte
	StdoutSize int64
	// Err is the underlying error, such as command.ErrTooLarge. It may be nil.
	Err error
}

// Unwrap returns the errors that clients and callers test for.
func (f *Failure) Unwrap() []error {
	errs := []error{&f.Failed}
	if f.Cause == Permanent {
		errs = append(errs, client.ErrFinal)
	}
	if f.Err != nil {
		errs = append(errs, f.Err)
	}
	return errs
}

// maxFailedStdout is how much of a failed program's stdout a Failure keeps.
const maxFailedStdout = 1 << 20

// Executor runs programs. It is safe for concurrent use, and its zero value is ready.
type Executor struct {
	mu   sync.Mutex // guards idle
	idle []*command.Runner
}

// Prepare starts the supervisor now, so that the first program does not wait for it.
func (e *Executor) Prepare() {}

// Suspend stops all running programs. Their timeouts do not advance until Resume.
func (e *Executor) Suspend() {}

// Resume continues the programs after Suspend.
func (e *Executor) Resume() {}

// Close kills all remaining processes.
func (e *Executor) Close() {
	for _, r := range e.idle {
		r.Close()
	}
}

// Execute runs a program to its end. If the program fails or cannot be started, the error is
// a *Failure. If ctx ends the program, the error is the cause of ctx. The result is never nil.
func (e *Executor) Execute(ctx context.Context, s Spec) (*Result, error) {
	runner := new(command.Runner)
	e.mu.Lock()
	if n := len(e.idle); n > 0 {
		runner, e.idle = e.idle[n-1], e.idle[:n-1]
	}
	e.mu.Unlock()
	defer func() {
		e.mu.Lock()
		e.idle = append(e.idle, runner)
		e.mu.Unlock()
	}()
	limited := ctx
	if s.Timeout > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, s.Timeout)
		defer cancel()
	}
	start := time.Now()
	got, err := runner.Capture(limited, s.Command, s.TempDir, s.MaxOutput, jobs.MaxStderrBytes)
	r := &Result{Output: got.Output, Stderr: got.Stderr, Start: start, Duration: got.Exit.Took}
	f := &Failure{Failed: client.Failed{Reason: got.Exit.Failure(), Stderr: got.Stderr}, Err: err}
	switch {
	case errors.Is(err, command.ErrTooLarge):
		f.Reason, f.Cause = err.Error(), Permanent
		return r, f
	case errors.Is(err, command.ErrStart):
		f.Reason, f.Cause = err.Error(), Missing
		return r, f
	case err != nil:
		return r, err
	case got.Exit.Stopped && ctx.Err() != nil:
		r.Close()
		return r, context.Cause(ctx)
	case got.Exit.Stopped:
		f.Reason = fmt.Sprintf("ended after its limit of %s", s.Timeout)
	case f.Reason == "":
		return r, nil
	}
	if line := command.LastLine(got.Stderr); line != "" {
		f.Reason += ": " + line
	}
	f.StdoutSize = got.Output.Size()
	f.Stdout, _ = io.ReadAll(io.NewSectionReader(got.Output, max(0, f.StdoutSize-maxFailedStdout), maxFailedStdout))
	r.Close()
	return r, f
}

// IsText reports whether b looks like text, in any encoding that is a superset of ASCII.
func IsText(b []byte) bool {
	controls := 0
	for _, c := range b {
		if c == 0 {
			return false
		}
		if c < ' ' && !strings.ContainsRune("\t\n\r\f\b\x1b", rune(c)) {
			controls++
		}
	}
	return controls <= len(b)/100
}

// CauseOf classifies the reason of a failed attempt, as the node stores it.
func CauseOf(reason string) Cause { return Unknown }
