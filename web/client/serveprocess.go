package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/web/api/handlerwire"
)

// progressInterval is the time between a job's progress frames.
const progressInterval = 100 * time.Millisecond

// isSocketTaken is set by the first call of Serve in a handler process.
var isSocketTaken atomic.Bool

// takeHandlerSocket returns the socket to the worker that started this process, or nil. Child processes
// inherit neither the socket nor the environment variable that names it.
func takeHandlerSocket() (*net.UnixConn, error) {
	descriptor := os.Getenv(handlerwire.Variable)
	if descriptor == "" && !isSocketTaken.Load() {
		return nil, nil
	}
	if isSocketTaken.Swap(true) {
		return nil, jobs.Errorf(jobs.CodeInvalid, "a handler process calls Serve only once; for several kinds, use ServeKinds")
	}
	if err := os.Unsetenv(handlerwire.Variable); err != nil {
		return nil, err
	}

	if fd, err := strconv.Atoi(descriptor); err == nil && isSocket(fd) {
		file := os.NewFile(uintptr(fd), handlerwire.Variable)
		defer file.Close()
		conn, _ := net.FileConn(file) // a copy with close-on-exec
		if socket, ok := conn.(*net.UnixConn); ok {
			return socket, nil
		}
	}

	return nil, fmt.Errorf("%s=%s is not an open socket; a wrapper may have closed it", handlerwire.Variable, descriptor)
}

// isSocket reports whether fd is a socket. It avoids os.NewFile, which would take ownership of fd: if the socket was
// closed, its number may now belong to another file.
func isSocket(fd int) bool {
	info, err := os.Stat("/dev/fd/" + strconv.Itoa(fd))
	return err == nil && info.Mode().Type() == os.ModeSocket
}

// handlerProcess is the state of Serve under "workmanager worker --handlers".
type handlerProcess struct {
	socket    *net.UnixConn
	handlers  map[string]Handler
	log       *slog.Logger
	steps     *stepWorker
	stopSteps context.CancelFunc // lets no further step begin
	jobs      sync.WaitGroup
	cancels   sync.Map // maps the Seq of each running job to a func(reason string) that cancels it

	mu  sync.Mutex // guards the rest
	out *handlerwire.Writer
	err error // the first write error
}

// serveWorker runs the jobs that arrive on socket, until the worker closes it or ctx is done.
func (c *Client) serveWorker(ctx context.Context, socket *net.UnixConn, handlers map[string]Handler, o ServeOptions) error {
	defer socket.Close()
	ignored := make(chan os.Signal, 1) // the worker gets these signals too, and handles them
	signal.Notify(ignored, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(ignored)

	p := &handlerProcess{socket: socket, handlers: maps.Clone(handlers), log: handlerLog(o.Log), out: handlerwire.NewWriter(socket)}
	p.steps = &stepWorker{client: c, log: cmp.Or(o.Log, slog.Default())} // its messages have nothing that a purge must erase
	p.steps.waiting = newWaitAlarm(o.Concurrency, p.steps.log)
	p.steps.stopping, p.stopSteps = context.WithCancel(ctx)
	defer p.stopSteps()

	kinds := slices.Sorted(maps.Keys(handlers))
	p.send(handlerwire.Frame{Type: handlerwire.Hello, Protocol: handlerwire.Protocol, Kinds: kinds, Concurrency: o.Concurrency}, nil)
	defer context.AfterFunc(ctx, func() {
		_ = socket.CloseRead() // readFrames gets EOF after the frames already received; fails only if reading has already ended
	})()
	err := p.readFrames(context.WithoutCancel(ctx))
	p.jobs.Wait()
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = p.err
	}
	if err != nil {
		return fmt.Errorf("serve the worker: %w", err)
	}
	return nil
}

// standardLog is slog.Default until the program replaces it.
var standardLog = slog.Default()

// handlerLog returns the logger for the failures in a handler process. The standard one would put the jobs' errors in
// the worker's log, where a purge cannot erase them.
func handlerLog(chosen *slog.Logger) *slog.Logger {
	if chosen == nil && slog.Default() == standardLog {
		return slog.New(slog.DiscardHandler)
	}
	return cmp.Or(chosen, slog.Default())
}

func (p *handlerProcess) readFrames(ctx context.Context) error {
	for in := handlerwire.NewReader(p.socket); ; {
		f, err := in.Next()
		if err != nil {
			return err
		}

		switch f.Type {
		case handlerwire.Job:
			if err := p.accept(ctx, f, in); err != nil {
				return err
			}
		case handlerwire.Cancel:
			if cancel, ok := p.cancels.Load(f.Seq); ok {
				cancel.(func(string))(f.Reason)
			}
		case handlerwire.Stopping:
			p.stopSteps()
		}
	}
}

// accept reads a job's input, and starts its handler.
func (p *handlerProcess) accept(ctx context.Context, f handlerwire.Frame, body io.Reader) error {
	job := Leased{Name: f.Name, Kind: f.Kind, Attempt: f.Attempt, RetriesLeft: f.RetriesLeft, Group: f.Group, Label: f.Label, lease: &lease{}}
	job.Headers = f.Headers
	job.Needs.Timeout = time.Duration(f.Timeout * float64(time.Second))
	for _, arg := range f.Args {
		job.Args = append(job.Args, string(arg))
	}

	var err error
	if job.ID, err = jobs.ParseID(f.ID); err != nil {
		return err
	}

	input := &spool{}
	if _, err := io.Copy(input, io.LimitReader(body, f.Bytes)); err != nil {
		input.Close()
		if errors.Is(err, ErrTempDir) {
			p.sendFailure(f.Seq, err)
			return nil
		}
		return err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	// The attempt ends with a cancellation or with the handler's result, whichever comes first. A timeout is logged at
	// once, because the worker kills this process if the handler does not return.
	var ended sync.Once
	p.cancels.Store(f.Seq, func(reason string) {
		cause := errors.New(reason)
		ended.Do(func() {
			if strings.HasPrefix(reason, handlerwire.TimedOut) {
				logFailure(ctx, p.log, &job, cause)
			}
		})
		cancel(cause)
	})

	p.jobs.Go(func() {
		defer p.cancels.Delete(f.Seq)
		defer cancel(nil)
		defer input.Close()
		result := p.call(ctx, f.Seq, input, job)
		ended.Do(func() {
			if result.err != nil && !isLocalFault(result.err) {
				logFailure(ctx, p.log, &job, result.err)
			}
		})
		p.sendOutcome(f.Seq, result)
	})

	return nil
}

// call waits for the handler, and sends its progress and text meanwhile.
func (p *handlerProcess) call(ctx context.Context, seq int64, input *spool, job Leased) handlerResult {
	done := make(chan handlerResult, 1)
	text := &job.lease.text
	text.emitted = make(chan struct{}, 1)
	go callHandler(ctx, p.steps, p.handlers[job.Kind], input, job, done)

	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for {
		select {
		case r := <-done:
			p.sendText(seq, text.takeUnsent())
			return r
		case <-text.emitted:
			p.sendText(seq, text.takeUnsent())
		case <-ticker.C:
			if fraction := job.lease.progress.Swap(nil); fraction != nil {
				p.send(handlerwire.Frame{Type: handlerwire.Progress, Seq: seq, Done: *fraction}, nil)
			}
		}
	}
}

func (p *handlerProcess) sendText(seq int64, text []byte) {
	if len(text) > 0 {
		p.send(handlerwire.Frame{Type: handlerwire.Text, Seq: seq, Bytes: int64(len(text))}, bytes.NewReader(text))
	}
}

func (p *handlerProcess) sendOutcome(seq int64, r handlerResult) {
	if r.err != nil {
		p.sendFailure(seq, r.err)
		return
	}
	defer r.output.Close()
	if len(r.output.stderr) > 0 {
		_, _ = os.Stderr.Write(r.output.stderr) // the job's log; there is nowhere to report a failure
	}
	output, size, _ := r.output.open() // never fails
	p.send(handlerwire.Frame{Type: handlerwire.Done, Seq: seq, Bytes: size}, output)
}

func (p *handlerProcess) sendFailure(seq int64, err error) {
	if isLocalFault(err) {
		fmt.Fprintln(os.Stderr, err)
		err = Snooze(time.Second)
	}
	delayed, hasDelay := errors.AsType[*delayError](err)
	if IsSnooze(err) {
		f := handlerwire.Frame{Type: handlerwire.Snooze, Seq: seq, Delay: delayed.delay.Seconds(), Scope: delayed.scope}
		if failure := failureAtStop(err); failure != nil {
			f.Error = reasonOf(failure)
		}
		p.send(f, nil)
		return
	}
	stderr := stderrOf(err)
	f := handlerwire.Frame{Type: handlerwire.Fail, Seq: seq, Error: truncateReason(err), Final: errors.Is(err, ErrFinal), Bytes: int64(len(stderr))}
	if hasDelay && !f.Final {
		f.RetryAfter = new(delayed.delay.Seconds())
	}
	p.send(f, bytes.NewReader(stderr))
}

// send writes a frame. A failure ends readFrames.
func (p *handlerProcess) send(f handlerwire.Frame, body io.Reader) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		return
	}
	p.err = p.out.Write(f, body)
	if p.err != nil {
		_ = p.socket.CloseRead() // p.err has the cause
	}
}
