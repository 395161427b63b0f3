package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/node/agent"
	"workmanager/node/link"
	"workmanager/node/run/input"
	"workmanager/node/run/joblog"
	"workmanager/node/run/output"
)

// SlotVariable is the environment variable with the number of a program's slot, from 1.
const SlotVariable = "WORKMANAGER_SLOT"

// Execution describes one attempt at a job, for the job log and for the Sink, which prints outputs. A slot is
// room for one program, on this machine or on a remote host.
type Execution struct {
	Input input.Record
	Slot  int    // in the run, from 1
	Host  string // "" means this machine
	Launch

	// The rest is set for Sink.End.
	Start    time.Time
	Duration time.Duration
	Code     int
	Signal   syscall.Signal
	TimedOut bool
	// Err is nil if the program succeeded. If Code, Signal and TimedOut do not give the reason, the
	// program was not started or the output was lost.
	Err error
	// Stdout and Stderr have any output not streamed, and may be nil.
	Stdout, Stderr io.Reader
	StdoutSize     int64
	// IsStored is set if Stdout is the node's copy, from an earlier run or a worker. Only Input is set too.
	IsStored bool
}

// LogEntry returns the attempt as a line of a job log.
func (x *Execution) LogEntry() joblog.Entry {
	entry := joblog.Entry{Seq: x.Input.Number(), Host: x.Host, Start: x.Start, Duration: x.Duration, Received: x.StdoutSize, Code: x.Code, Signal: int(x.Signal), Command: x.Line}
	if x.Input.Stdin != nil {
		entry.Sent = x.Input.Stdin.Size()
	}
	if x.TimedOut || x.Err != nil && x.Code == 0 && x.Signal == 0 {
		entry.Code = joblog.Killed
	}
	return entry
}

// execution is an attempt that this process started, as opposed to a worker.
type execution struct {
	Execution
	stderr logSpool
	log    liveLog
	result *agent.Result
	err    error

	elapsed            time.Duration // includes transfers
	hasPassedProbation atomic.Bool   // ran too long to have caused the earlier losses of hosts
}

// launch executes a job in the job's slot. For "workmanager parallel" (a Frontend), launch repeats a
// failed attempt at once, up to Frontend.Attempts, and returns the last attempt.
func (e *engine) launch(ctx context.Context, j *job) *execution {
	e.Observer.Started(j.Record)
	defer e.Observer.Stopped(j.Record)
	for n := 1; ; n++ {
		x := &execution{Execution: Execution{Input: j.Record, Slot: j.slot.number, Start: time.Now()}, stderr: logSpool{spool: output.Spool{Dir: e.State}}}
		e.executeInSlot(ctx, j, x)
		if x.err == nil || e.Frontend == nil || e.hosts != nil || n >= e.Frontend.Attempts || ctx.Err() != nil || e.starts.isClosed() {
			return x
		}
		x.result.Close()
		_ = x.stderr.spool.Close() // the attempt is discarded
		e.starts.wait(ctx)
	}
}

// executeInSlot makes one attempt. j.returns has the patterns of the files that the job must write. e.hosts is nil
// without remote hosts; judge updates the job and the host, and discounts some failed attempts.
func (e *engine) executeInSlot(ctx context.Context, j *job, x *execution) {
	if e.hosts != nil {
		defer e.hosts.startProbation(j, x)()
	}
	if j.slot.host != nil {
		x.Host = j.slot.name
	}
	if x.Launch, x.err = e.describeLaunch(j); x.err == nil {
		x.Remote.Slot = j.slot.index
		a := e.connectStreams(j, x)
		_, isFile := a.Stdout.(*os.File)
		x.log.isDirect = isFile && a.IsStreamed && j.slot.host == nil
		e.monitor.logs.begin(j.status.ID, &x.log)
		defer e.monitor.logs.end(ctx, j.status.ID, &x.log)
		x.result, x.err = j.slot.Execute(ctx, a)
		if f, ok := errors.AsType[*agent.Failure](x.err); ok && a.IsStreamed { // the result has no stdout
			start, stdout := x.log.Stdout.Since(0)
			f.Stderr = agent.EncodeLog(stdout, start+int64(len(stdout)), x.result.Stderr)
		}
	}
	if x.elapsed = time.Since(x.Start); x.err == nil && j.slot.host == nil && len(j.returns) > 0 {
		if p := new(link.Finder).Unmatched(".", j.returns); p != nil {
			x.err = agent.NewFailure(p.UnmatchedText(), x.result, nil)
			x.result.Close()
		}
	}
	if x.result == nil { // no program was started
		x.result = &agent.Result{Start: x.Start}
	}
	x.result.Usage.Host, x.result.Usage.Slot = j.slot.hostname(), j.slot.index+1
	x.describeResult()
	if e.hosts != nil && x.err != nil {
		e.hosts.awaitCancellation(ctx)
	}
	if e.hosts != nil && (x.err == nil || ctx.Err() == nil) {
		e.hosts.judge(j, x)
	}
}

func (e *engine) describeLaunch(j *job) (l Launch, err error) {
	if e.Frontend != nil {
		return e.Frontend.Launcher.Launch(j.Record, j.slot.number, j.slot.host)
	}
	l = Launch{Path: e.path, Args: j.args, Env: []string{slotVariable(j.slot.slot)}}
	if e.JobLog != nil {
		l.Line = e.shellLine(j)
	}
	if j.slot.host != nil {
		err = e.describeRemote(j, j.slot.host, &l)
	}
	return l, err
}

func (x *execution) describeResult() {
	x.Err = x.err
	if x.stderr.spool.Size() > 0 {
		x.Stderr = x.stderr.reader(x.result)
	}
	r := x.result
	x.Start, x.Duration, x.Code, x.Signal, x.TimedOut = r.Start, r.Duration, r.Code, r.Signal, r.TimedOut
	if r.Output != nil {
		x.StdoutSize = r.Output.Size()
		x.Stdout = io.NewSectionReader(r.Output, 0, x.StdoutSize)
	}
}

// printAttempt passes an attempt to the sink before another program can start in the slot, so a single
// slot prints in the order of the inputs. isLast is set if no retry follows.
func (e *engine) printAttempt(j *job, x *execution, isLast bool) error {
	if j.isReported = isLast; isLast {
		e.recordPeaks(j, x.Duration.Seconds(), x.result.Usage)
	}
	if e.Frontend == nil {
		e.logAttempt(j, &x.stderr, x.result, x.err)
	}
	var err error
	if e.sink != nil {
		j.isPrinted = x.err == nil
		err = e.sink.End(&x.Execution)
	}
	if e.JobLog != nil && isLast {
		err = errors.Join(err, e.JobLog.Write(x.LogEntry()))
	}
	if err != nil {
		return e.abort(err)
	}
	return nil
}

// reportWithoutAttempt passes on the end of a job whose last attempt this process did not start.
func (e *engine) reportWithoutAttempt(j *job) {
	if try := j.status.Task.LastTry(); !j.isReported && j.status.Ended() {
		e.recordPeaks(j, try.Secs, try.Usage)
	}
	if j.isReported || j.wasDoneBefore && j.err == nil || e.Detach {
		return
	}
	j.isReported = true
	x := Execution{Input: j.Record, Start: time.Now(), Err: j.err}
	var err error
	if e.sink != nil && j.err != nil {
		err = e.sink.End(&x)
	}
	if e.JobLog != nil {
		entry := x.LogEntry()
		entry.Command, entry.Received = e.shellLine(j), j.bytes
		if t := j.status.Task; t != nil && len(t.Tries) > 0 {
			try := t.Tries[len(t.Tries)-1]
			entry.Host, entry.Start, entry.Duration = try.Worker, try.At, try.End().Sub(try.At)
			_, _ = fmt.Sscanf(try.Error, "exit %d", &entry.Code) // other reasons have no code
		}
		err = errors.Join(err, e.JobLog.Write(entry))
	}
	if err != nil {
		e.stop(err)
	}
}
