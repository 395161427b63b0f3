package runner

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
)

// Sink prints what jobs have written. The methods are called concurrently.
type Sink interface {
	// Start is called before each attempt of this process. A non-nil writer receives the stream while
	// the program runs.
	Start(*Execution) (stdout, stderr io.Writer)
	// End is called for each attempt that is not discarded, for a job that fails without an attempt, and in
	// the order of the inputs for each stored output. An error ends the run.
	End(*Execution) error
}

// Printer reports finished attempts and jobs to the Sink, the job log and the halt condition.
type Printer struct {
	cfg            *Config
	policy         *Policy
	command        *CommandLine
	sink           Sink
	resultWarnings *resultWarnings
	abort          abortFunc
	tally          *Tally
	gate           *Gate
	backlog        Backlog
}

// endAttempt prints an attempt before another program can start in its slot, so a single slot prints in the
// order of the inputs. isLast is set if no retry follows.
func (p *Printer) endAttempt(j *Job, x *execution, isLast bool) error {
	if isLast {
		p.markReported(j, x.Err == nil)
		p.tally.notePeaks(j, x.Duration.Seconds(), x.Usage)
	}
	if x.Err == nil && !p.policy.PrintsInOrder {
		j.stage = printed
	}

	if f, ok := errors.AsType[*exec.Failure](x.Err); ok {
		log := journal.Identity(string(f.Stderr), strconv.FormatInt(x.stderr.spool.Size(), 10))
		x.IsRepetition = log == j.attempts.log
		j.attempts.log = log
	}

	err := p.sink.End(&x.Execution)
	if warning := x.Warning(); warning != "" && !p.policy.FailsOnLoss {
		p.resultWarnings.warn(j.Name + ": " + warning)
	}

	if p.cfg.JobLog != nil && isLast {
		err = errors.Join(err, p.cfg.JobLog.Write(x.LogEntry()))
	}
	return p.abort.fail(err)
}

// describe returns the text of a failure without what the user has already seen: the stderr that the Sink printed, and a
// reason equal to the previous one. A plain exit code is always shown.
func (a *attempts) describe(err error) string {
	reason, text := err.Error(), exec.WithoutQuote(err)
	if f, ok := errors.AsType[*exec.Failure](err); ok {
		reason = f.Reason // without the host
	}
	isRepeated := reason == a.lastReportedReason
	a.lastReportedReason = reason
	if isRepeated && !strings.HasPrefix(reason, "exit ") {
		return strings.Replace(err.Error(), reason, "the same error again", 1)
	}
	return text
}

// markReported counts the outcome of a job towards --halt, once.
func (p *Printer) markReported(j *Job, hasSucceeded bool) {
	if j.stage == pending {
		j.stage = reported
		p.gate.count(j.ID, hasSucceeded)
	}
}

// cutOff reports an attempt that the run has stopped.
func (p *Printer) cutOff(j *Job, x *execution) {
	p.tally.Update(func(sum *Summary) { sum.CutOff = append(sum.CutOff, j.Name) })
	if p.policy.PrintsCutOff {
		_ = p.abort.fail(p.sink.End(&x.Execution)) // the job has failed anyway
	}
}

// endJob reports the end of a job, unless endAttempt has already done so. So it reports only the jobs whose last attempt
// this process did not make.
func (p *Printer) endJob(j *Job) {
	if j.stage != pending {
		return
	}

	p.markReported(j, j.err == nil)
	try := j.LastTry
	if try.Secs > 0 {
		p.tally.notePeaks(j, try.Secs, try.Usage)
	}

	wasDone := j.Origin == FromEarlier && j.err == nil
	if wasDone || p.cfg.Detach {
		return
	}

	x := Execution{Input: j.Input, Result: &exec.Result{Start: time.Now()}, Err: j.err}
	var err error
	if j.err != nil {
		err = p.sink.End(&x)
	}

	if p.cfg.JobLog != nil {
		entry := x.LogEntry()
		entry.Command, entry.Received = p.command.shellLine(j.JobSpec), j.Bytes
		if !try.At.IsZero() {
			entry.Host = try.Worker
			entry.Start = try.At
			entry.Duration = try.End().Sub(try.At)
			_, _ = fmt.Sscanf(try.Error, "exit %d", &entry.Code) // other reasons have no code
		}
		err = errors.Join(err, p.cfg.JobLog.Write(entry))
	}
	_ = p.abort.fail(err) // the run stops
}

// noResult is the placeholder Result of a stored output, which has no attempt.
var noResult exec.Result

// printStored prints the stored output of a job. An error ends the run, since no later output could be written either.
func (p *Printer) printStored(j *Job, stdout io.Reader) error {
	j.stage = printed
	return p.abort.fail(p.sink.End(&Execution{Input: j.Input, Result: &noResult, IsStored: true, Stdout: stdout}))
}

// flush writes the stored outputs that the Sink has buffered.
func (p *Printer) flush() {
	if sink, ok := p.sink.(interface{ flush() error }); ok {
		_ = p.abort.fail(sink.flush()) // the run stops
	}
}

// LogRemote shows the user the stderr of a worker's attempt.
func (p *Printer) LogRemote(j *Job, stderr []byte) {
	if len(stderr) > 0 {
		p.cfg.Observer.Log(output.TagLines(bytes.NewReader(stderr), p.cfg.tagOf(j.Input)))
	}
}

const (
	// maxHeldBytes bounds the outputs that wait in memory, and maxHeldFiles those that wait in open
	// files. Other outputs are read from the journal or the node when they are due.
	maxHeldBytes = 64 << 20
	maxHeldFiles = 64
)

// Backlog accounts for the outputs that wait to be printed. It is safe for concurrent use.
type Backlog struct {
	maxFiles int

	mu    sync.Mutex // guards the rest
	bytes int
	files int
}

func (b *Backlog) HasRoom() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bytes < maxHeldBytes
}

// Take moves the output of an attempt to j.Held, if it has yet to be printed and fits within the backlog's limits.
func (b *Backlog) Take(j *Job, result *exec.Result) {
	if j.stage != printed && b.Hold(j, result.Output) {
		result.Output = nil
	}
}

// Hold stores out in j.Held if it fits within the backlog's limits, and reports whether it did. An empty output always fits.
func (b *Backlog) Hold(j *Job, out *command.Output) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	hasRoom := b.files < b.maxFiles
	if out.Bytes != nil {
		hasRoom = b.bytes < maxHeldBytes || len(out.Bytes) == 0
	}
	if hasRoom {
		j.Held = out
		b.count(out, 1)
	}
	return hasRoom
}

func (b *Backlog) drop(j *Job) {
	if j.Held == nil {
		return
	}
	b.mu.Lock()
	b.count(j.Held, -1)
	b.mu.Unlock()
	_ = j.Held.Close() // the output was only read
	j.Held = nil
}

// count adds an output, or with the sign -1 subtracts it. b.mu is held.
func (b *Backlog) count(out *command.Output, sign int) {
	if out.Bytes != nil {
		b.bytes += sign * cap(out.Bytes)
	} else {
		b.files += sign
	}
}
