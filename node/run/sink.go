package run

import (
	"bytes"
	"io"

	"workmanager/node/run/output"
)

// Sink prints the outputs of jobs in completion order instead of input order. The methods are
// called concurrently.
type Sink interface {
	// Start is called before each attempt on this machine. A non-nil writer receives the stream while
	// the program runs.
	Start(*Execution) (stdout, stderr io.Writer)
	// End is called once for each uninterrupted job, and after each attempt repeated for
	// Config.Retries. An error ends the run.
	End(*Execution) error
}

// lineSink prints each line as soon as a program has written the line (--line-buffer).
type lineSink struct {
	*plan
	printer *output.Printer
}

func newLineSink(p *plan) *lineSink {
	return &lineSink{p, &output.Printer{Stdout: p.Stdout, Stderr: observerLog{p.Observer}}}
}

func (s *lineSink) Start(x *Execution) (stdout, stderr io.Writer) {
	stdout, stderr = s.printer.Stream(x.Input.N, s.tagOf(x.Input))
	if s.Out != "" { // --out sends stdout to files
		return nil, stderr
	}
	return stdout, stderr
}

func (s *lineSink) End(x *Execution) error {
	job := output.Job{N: x.Input.N, Tag: s.tagOf(x.Input)}
	if x.IsStored { // the node's copy, from an earlier run or a worker; any other output was streamed
		job.Stdout = x.Stdout
	}
	return s.printer.Print(job)
}

type observerLog struct{ Observer }

func (l observerLog) Write(p []byte) (int, error) {
	l.Log(bytes.NewReader(p))
	return len(p), nil
}
