package link

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"
)

// This file runs commands such as srun on a cluster's login node, and relays their streams.

// handleSpawn runs a command at the far end until it exits or its stdin ends.
func handleSpawn(ctx context.Context, body io.Reader, out *responseWriter) error {
	var args []string
	if err := readRequest(body, &args); err != nil {
		return err
	}
	p, err := startProcess(args, out.stream(frameStderr))
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { p.stop(false) })()
	go func() { // ends with the request
		source := &errorReader{r: body}
		if _, err := io.Copy(p, source); err == nil || source.err != nil {
			p.stop(false)
		}
	}()
	_, _ = io.Copy(out.stream(frameStdout), p) // ends when the command exits or is stopped
	p.waitFor(time.Second)                     // let it exit by itself: a signal from stop would replace its exit code
	p.stop(false)
	out.end(outcome{Code: p.exitCode()})
	return nil
}

// errorReader records the error of the last read, so that the caller of a copy can tell it from a write error.
type errorReader struct {
	r   io.Reader
	err error
}

func (e *errorReader) Read(p []byte) (n int, _ error) {
	n, e.err = e.r.Read(p)
	return n, e.err
}

// remoteProcess is a command running at the far end. Read and Write use its stdout and stdin.
type remoteProcess struct {
	stdin  *io.PipeWriter
	stdout *io.PipeReader
	log    tailBuffer // the end of stderr
	cancel context.CancelFunc
	exited chan struct{}
	code   int
	once   sync.Once
}

// spawn starts a command on the host. An error appears as the command's stderr and exit code.
func (h *Host) spawn(args ...string) *remoteProcess {
	stdinReader, stdin := io.Pipe()
	stdout, stdoutWriter := io.Pipe()
	ctx, cancel := context.WithCancel(h.conn.ctx)
	p := &remoteProcess{stdin: stdin, stdout: stdout, cancel: cancel, exited: make(chan struct{}), code: -1}
	go func() {
		defer close(p.exited)
		defer stdoutWriter.Close()
		defer stdinReader.Close()
		body, err := h.post(ctx, routeSpawn, readCloser{io.MultiReader(bytes.NewReader(encodeMessage(args)), stdinReader), stdinReader})
		if err != nil {
			return
		}
		defer body.Close()
		r := &responseReader{body: bufio.NewReader(body), stderr: &p.log}
		if _, err := io.Copy(stdoutWriter, r); err == nil && r.outcome.Fault == "" {
			p.code = r.outcome.Code
		} else if err == nil {
			_, _ = p.log.Write([]byte(r.outcome.Fault)) // never fails
		}
	}()
	return p
}

type readCloser struct {
	io.Reader
	io.Closer
}

func (p *remoteProcess) Read(b []byte) (int, error)  { return p.stdout.Read(b) }
func (p *remoteProcess) Write(b []byte) (int, error) { return p.stdin.Write(b) }
func (p *remoteProcess) stderr() []byte              { return p.log.bytes() }
func (p *remoteProcess) exitCode() int               { return p.code }

// stop closes the command's stdin and waits for the exit. The far end signals the command if necessary.
func (p *remoteProcess) stop(bool) {
	p.once.Do(func() {
		_ = p.stdin.Close()              // never fails
		go io.Copy(io.Discard, p.stdout) //nolint:errcheck // the outcome follows the output
		defer time.AfterFunc(2*exitTimeout+time.Second, p.cancel).Stop()
		<-p.exited
		p.cancel()
	})
}

// output runs a short command on the host and returns its stdout.
func (h *Host) output(ctx context.Context, args ...string) (string, error) {
	return h.spawn(args...).output(ctx)
}

// output waits for a short command and returns its stdout.
func (p *remoteProcess) output(ctx context.Context) (string, error) {
	const maxOutput = 64 << 10
	defer context.AfterFunc(ctx, p.cancel)()
	out, _ := io.ReadAll(io.LimitReader(p, maxOutput)) // the exit code reports errors
	p.stop(false)
	if p.exitCode() != 0 {
		return "", errors.New(explainExit(p))
	}
	return string(out), nil
}
