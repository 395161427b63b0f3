package parallel

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"

	"workmanager/jobs"
	jobcommand "workmanager/jobs/command"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/node/runner/joblog"
	"workmanager/node/runner/output"
)

// valuesTag is the value of Options.tag for --tag, which prefixes each line with the job's input values. It cannot be
// mistaken for a --tagstring, since no argument can contain a NUL byte.
const valuesTag = "\x00"

// sink prints the outputs of "workmanager parallel", and writes --joblog and --results as GNU parallel does.
type sink struct {
	*Invocation
	printer *output.Printer
	log     *joblog.Log  // may be nil
	table   *resultTable // may be nil

	streamed sync.Map // maps the number of each running job to the *countingWriter of its stdout, with --lb

	mu       sync.Mutex // guards the rest
	haltCode *int       // the exit code of the first job that counts towards --halt
}

// buffering returns how outputs are printed. --results needs whole outputs.
func (s *sink) buffering() buffering {
	if s.opts.results != "" {
		return grouped
	}
	return s.opts.buffering
}

// tagOf returns the text that begins each line of a job's output.
func (inv *Invocation) tagOf(host string, r input.Record, slot int) string {
	if inv.opts.tag == nil || *inv.opts.tag == "" {
		return ""
	}
	return inv.tag.expand(inv.valuesOn(host, r, slot), verbatim) + "\t"
}

func (s *sink) Start(x *runner.Execution) (stdout, stderr io.Writer) {
	if s.opts.trace {
		fmt.Fprintln(s.Stderr, x.Line)
	}
	switch s.buffering() {
	case grouped:
		return nil, nil
	case ungrouped:
		stdout, stderr = s.Stdout, s.Stderr
	case lineBuffered:
		stdout, stderr = s.printer.Stream(x.Input.N, s.tagOf(x.Host, x.Input, x.Slot))
	}
	if s.opts.verbose {
		fmt.Fprintln(stdout, x.Line)
	}
	if s.buffering() == lineBuffered && s.log != nil {
		counter := &countingWriter{w: stdout}
		s.streamed.Store(x.Input.N, counter)
		stdout = counter
	}
	return stdout, stderr
}

type countingWriter struct {
	w io.Writer
	n atomic.Int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	c.n.Add(int64(len(p)))
	return c.w.Write(p)
}

func (s *sink) End(x *runner.Execution) error {
	if x.Line == "" { // the job was never launched
		x.Slot = s.slotOf(x.Input)
		x.Line = s.line(x.Input, x.Slot)
	}
	if counter, ok := s.streamed.LoadAndDelete(x.Input.N); ok {
		x.StdoutSize = counter.(*countingWriter).n.Load()
	}
	entry := x.LogEntry()
	if s.opts.verbose && s.buffering() != ungrouped { // -v prints the command, which the job log counts as output
		entry.Received += int64(len(x.Line) + 1)
	}
	release(x.Input)
	s.recordHaltCode(x)

	if x.Input.Stdin != nil && entry.Sent == 0 { // a job of --round-robin that got no block
		if x.Err == nil {
			return s.printer.Print(output.Job{N: x.Input.N})
		}
		x.Stdout = nil
	}
	stdout, stderr := orEmpty(x.Stdout), orEmpty(x.Stderr)
	if s.opts.verbose && s.buffering() == grouped {
		stdout = io.MultiReader(strings.NewReader(x.Line+"\n"), stdout)
	}
	job := output.Job{N: x.Input.N}
	var err error
	var file string // name of the file with the stdout, for --files
	switch {
	case s.table != nil:
		if s.opts.files {
			if file, err = s.saveOutput(stdout); err != nil {
				return err
			}
			stdout = strings.NewReader(file)
		}
		values := x.Input.Fields
		if x.Input.Stdin != nil && values == nil { // a --pipe job has no values, but gets one empty column
			values = []string{""}
		}
		var names []string
		for i := range values {
			names = append(names, s.columnName(i, "V"))
		}
		err = s.table.write(entry, names, values, stdout, stderr)
	case s.opts.results != "":
		file, err = s.writeResultFiles(x, stdout, stderr)
	case s.opts.files:
		file, err = s.saveOutput(stdout)
		job.Stderr = stderr
	case s.buffering() == grouped:
		job.Tag = s.tagOf(x.Host, x.Input, x.Slot)
		job.Stdout = stdout
		job.Stderr = stderr
	}
	if err != nil {
		return err
	}
	if s.opts.files {
		job.Tag = s.tagOf(x.Host, x.Input, x.Slot)
		job.Stdout = strings.NewReader(file + "\n")
	}
	if text := s.describeFailure(x); text != "" {
		job.Stderr = io.MultiReader(orEmpty(job.Stderr), strings.NewReader(Prefix+text+"\n"))
	}
	if s.log != nil { // logged after the output is printed, or --resume could skip a job that was never printed
		job.Then = func() error { return s.log.Write(entry) }
	}
	return s.printer.Print(job)
}

func orEmpty(r io.Reader) io.Reader {
	if r == nil {
		return strings.NewReader("")
	}
	return r
}

// release frees the block of a finished or skipped job. A block is the job's part of the stream that --pipe splits.
func release(r input.Record) {
	if b, ok := r.Stdin.(interface{ release() }); ok {
		b.release()
	}
}

// describeFailure returns a message for a failure that the job's own output does not explain, or
// that halts the run.
func (s *sink) describeFailure(x *runner.Execution) string {
	line := jobs.Clip(x.Line)
	_, isExit := errors.AsType[*exec.Failure](x.Err)
	switch {
	case x.Err == nil:
	case x.TimedOut:
		return fmt.Sprintf("killed after the --timeout of %s: %s", s.opts.timeout, line)
	case !isExit, x.Code == 0 && x.Signal == 0, strings.Contains(x.Err.Error(), jobcommand.TerminalFailure):
		return fmt.Sprintf("%s: %v", line, x.Err)
	case s.opts.halt.On == runner.OnFail:
		return fmt.Sprintf("this job failed with exit code %d: %s", exitCode(x), line)
	}
	return ""
}

// exitCode returns the status of a job as a shell would report it.
func exitCode(x *runner.Execution) int {
	switch {
	case x.Err == nil:
		return 0
	case x.TimedOut, x.Code == 0 && x.Signal == 0:
		return ExitError
	case x.Signal != 0:
		return 128 + int(x.Signal)
	}
	return x.Code
}

func (s *sink) recordHaltCode(x *runner.Execution) {
	s.mu.Lock()
	defer s.mu.Unlock()
	on := s.opts.halt.On
	isCountedFailure := on == runner.OnFail && x.Err != nil
	isCounted := on == runner.OnDone || isCountedFailure
	if s.haltCode == nil && isCounted {
		s.haltCode = new(exitCode(x))
	}
}

// printsWholeOutputs reports whether each output is printed in one piece, and can be printed again by a resume.
func (o *Options) printsWholeOutputs() bool { return o.buffering == grouped && !o.pipe && !o.pipePart }
