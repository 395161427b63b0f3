package handler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"slices"
	"sync"
	"time"

	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
	"workmanager/web/api"
	"workmanager/web/api/handlerwire"
)

// socketVariable is the environment setting that gives a process its socket: the first descriptor of
// command.Runner.ExtraFiles.
const socketVariable = handlerwire.Variable + "=3"

// These are the outcomes of a job whose process has ended.
var (
	errUnread  = errors.New("the process has not read the job")
	errCrashed = errors.New("the handler process crashed")
)

// errExited is the exit reason recorded for a process that has ended without a failure.
var errExited = errors.New("exit 0")

// process is one run of the handlers' command. It is safe for concurrent use.
type process struct {
	executor exec.Executor
	socket   *socket
	output   *output
	grace    time.Duration
	kill     context.CancelCauseFunc

	reportsBegin bool // from the hello; valid once that is received

	hello chan handlerwire.Frame // receives one frame
	ended chan struct{}          // closed when the process and its children are gone
	// These are valid after ended is closed.
	err        error       // why the process has ended; not nil
	crash      *exec.Crash // nil if the process has exited with 0, or kill has ended it
	hasReadJob bool

	writeMu sync.Mutex // guards writer, socket.Write and call.offset; taken before mu
	writer  *handlerwire.Writer

	mu      sync.Mutex      // guards the rest
	calls   map[int64]*call // calls without an outcome yet, by sequence number; nil once the process has ended
	lastSeq int64

	cancelled  []*call // the calls that were cancelled, oldest first; see kill.go
	isKilled   bool    // killed because of a call
	hasCulprit bool    // a cancelled call was running at that kill
}

// call is a job that was given to a process.
type call struct {
	job    *Job
	seq    int64
	offset int64         // offset of the job's frame in the stream
	done   chan struct{} // closed when outcome is set
	start  chan struct{} // receives a value at the start frame
	cancel context.CancelCauseFunc
	outcome

	// These are guarded by process.mu.
	timer     *time.Timer // calls cancel; nil without a timeout
	isWaiting bool        // a begin frame is due

	cancelledAt time.Time
	killReason  error
}

// startProcess starts c under its own supervisor, so that its children end with it.
func startProcess(c command.Command, grace time.Duration, log *slog.Logger) (*process, error) {
	out, err := openOutput(log)
	if err != nil {
		return nil, err
	}

	socket, err := openSocket()
	if err != nil {
		out.close()
		return nil, err
	}

	p := &process{
		socket: socket, output: out, grace: grace, writer: handlerwire.NewWriter(socket),
		hello: make(chan handlerwire.Frame, 1), ended: make(chan struct{}), calls: map[int64]*call{},
	}
	p.executor.Exclusive = true
	p.executor.ExtraFiles = []*os.File{socket.peer}

	ctx, kill := context.WithCancelCause(context.Background())
	p.kill = kill
	go p.supervise(ctx, c)
	return p, nil
}

// supervise runs the process until it exits or ctx kills it, and then ends the calls that have no outcome.
func (p *process) supervise(ctx context.Context, c command.Command) {
	defer close(p.ended)
	defer p.kill(nil)
	var reading sync.WaitGroup
	var protocolErr error
	reading.Go(func() {
		if err := p.readFrames(); errors.Is(err, handlerwire.ErrMalformed) {
			protocolErr = err
			p.kill(err)
		} else {
			p.stop() // no outcome can arrive any more
		}
	})
	exitErr := p.execute(ctx, c)

	p.socket.closeWrite()
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	consumed := p.socket.closePeer()
	_ = p.socket.conn.SetReadDeadline(time.Now().Add(command.DefaultGrace)) // a surviving child may hold the socket open
	reading.Wait()
	p.socket.close()
	p.output.close()
	p.err = cmp.Or(protocolErr, exitErr)
	p.hasReadJob = consumed > 0
	p.finishCalls(consumed)
}

// execute runs the process, and returns why it has ended.
func (p *process) execute(ctx context.Context, c command.Command) error {
	defer p.executor.Close()

	stdin, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	defer stdin.Close()

	c.Stdin = stdin
	c.CopyStdout, c.CopyStderr = p.output.write, p.output.write
	c.IsStreamed = true
	c.ExtraEnv = []string{socketVariable}
	c.Grace = command.NoGrace // the process has already had its grace period, after a cancel frame or end of file

	result, err := p.executor.Execute(ctx, exec.Spec{Command: c})
	result.Close()
	p.crash = exec.CrashOf(result, err)

	if err == nil {
		return errExited
	}
	return errors.New(err.Error()) // keep only the text: the exec.Cause of the error must not affect retries
}

// finishCalls ends the calls of a dead process, which has read consumed bytes. p.writeMu is held.
func (p *process) finishCalls(consumed int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.crash != nil {
		p.crash.Jobs = len(p.calls)
	}

	for _, c := range p.calls {
		if c.offset < consumed {
			c.outcome = crashOutcome(c.job, p.err)
			c.crash, c.isBystander = p.crash, p.hasCulprit
		} else {
			c.err = errUnread
		}
		close(c.done)
	}
	p.calls, p.cancelled = nil, nil
}

// stop sends end of file, and kills the process after the grace period.
func (p *process) stop() {
	p.socket.closeWrite()
	time.AfterFunc(p.grace, func() { p.kill(errors.New("it has closed its socket, or not exited at end of file")) })
}

// readFrames handles frames until the stream ends or breaks the protocol.
func (p *process) readFrames() error {
	in := handlerwire.NewReader(p.socket.conn)
	hello, err := in.Next()
	if err != nil {
		return err
	}
	if hello.Type != handlerwire.Hello {
		return fmt.Errorf("%w: %s before hello", handlerwire.ErrMalformed, hello.Type)
	}

	p.reportsBegin = hello.ReportsBegin
	p.hello <- hello

	for {
		f, err := in.Next()
		if err == nil {
			err = p.handleFrame(f, in)
		}
		if err != nil {
			return err
		}
	}
}

func (p *process) handleFrame(f handlerwire.Frame, body io.Reader) error {
	p.mu.Lock()
	c := p.calls[f.Seq]
	wasSent := 1 <= f.Seq && f.Seq <= p.lastSeq
	p.mu.Unlock()

	isStatus := slices.Contains([]handlerwire.Type{handlerwire.Progress, handlerwire.Text, handlerwire.Begin, handlerwire.Wait, handlerwire.Start}, f.Type)
	switch {
	case f.Type == handlerwire.Hello, f.Type == handlerwire.Job, f.Type == handlerwire.Cancel, f.Type == handlerwire.Started:
		return fmt.Errorf("%w: unexpected %s", handlerwire.ErrMalformed, f.Type)
	case c == nil && wasSent && isStatus: // ignore a late frame from a thread that has outlived its job
		return nil
	case c == nil:
		return fmt.Errorf("%w: %s for seq %d, which is not a running job", handlerwire.ErrMalformed, f.Type, f.Seq)
	case f.Type == handlerwire.Begin, f.Type == handlerwire.Wait:
		p.restartTimer(c, f.Type == handlerwire.Wait)
		return nil
	case f.Type == handlerwire.Start:
		select {
		case c.start <- struct{}{}:
		default: // a repeated frame
		}
		return nil
	case f.Type == handlerwire.Text:
		text, err := io.ReadAll(io.LimitReader(body, 2*api.MaxTextBytes)) // more than Emit keeps, so it notices a cut
		c.job.Emit(string(text))
		return err
	case f.Type == handlerwire.Progress:
		if err := c.job.Progress(f.Done); err != nil {
			return fmt.Errorf("%w: %w", handlerwire.ErrMalformed, err)
		}
		return nil
	}

	o, err := readOutcome(f, body, c.job.TempDir)
	if err == nil {
		o.isFromProcess = true
		p.finishCall(c, o)
	}
	return err
}

// finishCall ends a call, unless it has ended already.
func (p *process) finishCall(c *call, o outcome) {
	p.mu.Lock()
	if p.calls[c.seq] != nil {
		delete(p.calls, c.seq)
		p.cancelled = slices.DeleteFunc(p.cancelled, func(other *call) bool { return other == c })
		c.outcome = o
		close(c.done)
	}
	p.mu.Unlock()

	p.killIfDue() // a kill may have waited for c
}

// register returns the call for a new job, or nil if the process has ended.
func (p *process) register(job *Job, cancel context.CancelCauseFunc) *call {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.calls == nil {
		return nil
	}
	p.lastSeq++
	c := &call{job: job, seq: p.lastSeq, offset: math.MaxInt64, done: make(chan struct{}), start: make(chan struct{}, 1), cancel: cancel}
	p.calls[c.seq] = c
	return c
}

// restartTimer restarts the timeout of a call, unless the timer has fired or was stopped.
//
// A waiting call gets no cancel frame at its timeout, since a process that recovers could call the handler before it
// reads that frame. Instead the process has the grace period to call the handler, and is then killed.
func (p *process) restartTimer(c *call, isWaiting bool) {
	limit := c.job.Needs.Timeout
	if limit <= 0 {
		return
	}
	cause := fmt.Errorf("%s%g s", handlerwire.TimedOut, limit.Seconds())
	if isWaiting {
		limit += p.grace
		cause = ErrBlocked
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c.isWaiting = isWaiting
	if c.timer == nil || c.timer.Stop() {
		c.timer = time.AfterFunc(limit, func() { c.cancel(cause) })
	}
}

func (p *process) stopTimer(c *call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.timer != nil {
		c.timer.Stop()
	}
}

// run executes a job. If ctx ends or the job's timer fires first, run calls onCancel and cancels the job, by a kill if
// need be, and the error is the cause. The handler has ended when run returns.
func (p *process) run(ctx context.Context, job *Job, onCancel func()) outcome {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	c := p.register(job, cancel)
	if c == nil {
		return outcome{err: errUnread}
	}
	p.restartTimer(c, p.reportsBegin)
	defer p.stopTimer(c)

	sent := make(chan struct{})
	go func() { // blocks if the process does not read
		defer close(sent)
		p.sendJob(c)
		p.answerStart(ctx, c)
	}()
	if await(ctx, sent) && await(ctx, c.done) {
		return c.outcome
	}

	onCancel()
	cause := context.Cause(ctx)
	stopTimers := p.scheduleKill(c, cause)

	<-sent
	p.send(handlerwire.Frame{Type: handlerwire.Cancel, Seq: c.seq, Reason: cause.Error()})

	<-c.done
	stopTimers()
	p.awaitKill()

	if c.output != nil {
		_ = c.output.Close() // the output is discarded
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	return outcome{err: cause, traceback: c.traceback, isUnstarted: c.isWaiting}
}

func (p *process) sendJob(c *call) {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	c.offset = p.socket.written
	input := io.NewSectionReader(c.job.Input, 0, c.job.Input.Size())
	err := p.writer.Write(handlerwire.Frame{Type: handlerwire.Job, Seq: c.seq, JobInfo: c.job.info(), Bytes: input.Size()}, input)
	switch {
	case err == nil:
	case p.socket.writeErr == nil: // reading the input failed, so the frame may be only partly written
		p.socket.closeWrite() // otherwise the process would read the next frame as the rest of this input
		err = fmt.Errorf("%w: send the input: %w", ErrLocal, err)
		p.finishCall(c, outcome{err: err})
		p.kill(err)
	case p.socket.written == c.offset: // nothing was sent: the process is dead, or exits after its other jobs
		p.finishCall(c, outcome{err: errUnread})
	}
}

// send writes a frame without a body.
func (p *process) send(f handlerwire.Frame) {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	_ = p.writer.Write(f, nil) // fails only if the process has ended, or has got end of file and is about to be killed
}

// answerStart answers the start frame of c, unless c or ctx ends first.
func (p *process) answerStart(ctx context.Context, c *call) {
	select {
	case <-c.start:
	case <-c.done:
		return
	case <-ctx.Done():
		return
	}

	// The nodes accept a second start within one lease, since it could be a repeated request.
	isAlreadyStarted := c.job.IsStartConfirmed
	if !isAlreadyStarted {
		var err error
		if isAlreadyStarted, err = c.job.ReportStart(ctx); err != nil {
			c.cancel(err)
		}
	}
	if ctx.Err() != nil || isClosed(c.done) {
		return
	}

	if !isAlreadyStarted {
		c.job.IsStartConfirmed = true
	}
	p.send(handlerwire.Frame{Type: handlerwire.Started, Seq: c.seq, AlreadyStarted: isAlreadyStarted})
}

// await waits until done is closed or ctx ends, and reports whether done is closed.
func await(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
	case <-ctx.Done():
	}
	return isClosed(done)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
