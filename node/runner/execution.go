package runner

import (
	"io"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/input"
	"workmanager/node/runner/joblog"
	"workmanager/node/runner/rules"
)

// Execution describes one attempt at a job, for the Sink and the job log.
type Execution struct {
	Input input.Record
	Slot  int    // slot number within the run, from 1; 0 if this process has not attempted the job
	Host  string // "" means this machine
	Launch

	// The remaining fields are set only when the Execution is passed to Sink.End.
	*exec.Result
	// Err is nil if the program succeeded. If Code, Signal and TimedOut do not give the reason, the
	// program was not started or the output was lost.
	Err error
	// Stdout and Stderr hold the output that was not already written to the writers of Sink.Start. They may be nil.
	Stdout, Stderr io.Reader
	StdoutSize     int64
	// IsRepetition is set if the attempt has failed with the same output as the one before.
	IsRepetition bool
	// IsStored is set if Stdout is a stored output. Input is then the only other field with a value.
	IsStored bool
}

// LogEntry returns the attempt as a line of a job log.
func (x *Execution) LogEntry() joblog.Entry {
	entry := joblog.Entry{
		Seq: x.Input.Number(), Host: x.Host, Start: x.Start, Duration: x.Duration, Received: x.StdoutSize,
		Code: x.Code, Signal: int(x.Signal), Command: x.Line,
	}
	if x.Input.Stdin != nil {
		entry.Sent = x.Input.Stdin.Size()
	}
	hasNoStatus := x.Err != nil && x.Code == 0 && x.Signal == 0
	if x.TimedOut || hasNoStatus {
		entry.Code = joblog.Killed
	}
	return entry
}

// execution is an attempt that this process has started.
type execution struct {
	Execution
	stderr  logSpool
	log     LiveLog
	verdict rules.Verdict

	hasStdinGrown bool
}

// openStreams sets Stdout and Stderr from the result.
func (x *execution) openStreams() {
	if x.stderr.spool.Size() > 0 {
		x.Stderr = x.stderr.reader(x.Result)
	}
	if x.Output != nil {
		x.StdoutSize = x.Output.Size()
		x.Stdout = io.NewSectionReader(x.Output, 0, x.StdoutSize)
	}
}

// describe returns the attempt in the form shown in job listings.
func (x *execution) describe(worker string) jobs.Try {
	try := jobs.Try{Worker: worker, At: x.Start, Secs: x.Duration.Seconds(), Usage: x.Usage}
	if x.Err != nil {
		try.Error = x.Err.Error()
	}
	return try
}
