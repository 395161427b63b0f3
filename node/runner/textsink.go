package runner

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/input"
	"workmanager/node/runner/output"
)

// maxLog bounds the stderr kept for printing, per attempt.
const maxLog = 256 << 20

// logSpool collects the stderr of an attempt. Bytes beyond maxLog are dropped, since a write error
// would block the program.
type logSpool struct {
	spool       output.Spool
	isTruncated bool
}

func (l *logSpool) Write(p []byte) (int, error) {
	if !l.isTruncated {
		_, err := l.spool.Write(p)
		l.isTruncated = err != nil || l.spool.Size() > maxLog
	}
	return len(p), nil
}

// reader returns the collected stderr. If that was truncated, the tail from result, which may be nil, is appended.
func (l *logSpool) reader(result *exec.Result) io.Reader {
	if !l.isTruncated || result == nil {
		return l.spool.Reader()
	}
	return io.MultiReader(l.spool.Reader(), strings.NewReader("\n[stderr truncated; its end follows]\n"), bytes.NewReader(result.Stderr))
}

// textSink is the Sink of "workmanager run". It prints stdout whole, or with --line-buffer line by line, and
// passes stderr to the Observer.
type textSink struct {
	cfg    *Config
	stdout *bufio.Writer   // for stored outputs, which one goroutine prints
	lines  *output.Printer // nil without --line-buffer
}

func newTextSink(cfg *Config) *textSink {
	s := &textSink{cfg: cfg, stdout: bufio.NewWriterSize(cfg.Stdout, 32<<10)}
	if cfg.LineBuffer {
		s.lines = &output.Printer{Stdout: cfg.Stdout, Stderr: observerLog{cfg.Observer}}
	}
	return s
}

func (s *textSink) Start(x *Execution) (stdout, stderr io.Writer) {
	if s.lines == nil {
		return nil, nil
	}
	stdout, stderr = s.lines.Stream(x.Input.N, s.cfg.tagOf(x.Input))
	if s.cfg.Out != "" {
		return nil, stderr
	}
	return stdout, stderr
}

func (s *textSink) End(x *Execution) error {
	tag := s.cfg.tagOf(x.Input)
	if x.Slot > 0 && !x.IsRepetition {
		s.logAttempt(x, tag)
	}
	switch {
	case s.lines != nil && x.IsStored:
		return s.lines.Print(output.Job{N: x.Input.N, Tag: tag, Stdout: x.Stdout})
	case s.lines != nil: // the output was streamed
		return s.lines.Print(output.Job{N: x.Input.N, Tag: tag})
	case x.IsStored:
		_, err := io.Copy(s.stdout, output.TagLines(x.Stdout, tag))
		return describeWriteError(err)
	}
	return nil
}

func (s *textSink) flush() error { return describeWriteError(s.stdout.Flush()) }

func describeWriteError(err error) error {
	if err == nil {
		return nil
	}
	return errors.New("write the output: " + err.Error())
}

// logAttempt shows the user the stderr of an attempt. If the attempt has failed, it shows the last part of stdout first.
func (s *textSink) logAttempt(x *Execution, tag string) {
	var parts []io.Reader
	name := x.Input.Name()
	wasStreamed := s.lines != nil && s.cfg.Out == ""
	if f, ok := errors.AsType[*exec.Failure](x.Err); ok && !wasStreamed {
		parts = stdoutExcerpt(name, f.Stdout, f.StdoutSize)
	}
	if x.Stderr != nil {
		parts = append(parts, x.Stderr)
	}
	if len(parts) > 0 {
		s.cfg.Observer.Log(output.TagLines(io.MultiReader(parts...), tag))
	}
}

// tagOf returns the prefix of each printed line of a job.
func (c *Config) tagOf(r input.Record) string {
	if !c.Tag {
		return ""
	}
	return r.Name() + "\t"
}

// observerLog is an io.Writer that passes its bytes to Observer.Log.
type observerLog struct{ Observer }

func (l observerLog) Write(p []byte) (int, error) {
	l.Log(bytes.NewReader(p))
	return len(p), nil
}

// stdoutExcerpt returns the end of a failed job's stdout for a terminal.
func stdoutExcerpt(name string, tail []byte, size int64) []io.Reader {
	if size == 0 {
		return nil
	}
	name = display.Printable(name)
	if !exec.IsText(tail) {
		return []io.Reader{strings.NewReader(fmt.Sprintf("[%s: %s of binary stdout not shown]\n", name, jobs.Plural(size, "byte")))}
	}
	var parts []io.Reader
	if int64(len(tail)) < size {
		for len(tail) > 0 && !utf8.RuneStart(tail[0]) {
			tail = tail[1:]
		}
		parts = append(parts, strings.NewReader(fmt.Sprintf("[%s: the first %s of stdout not shown]\n", name, jobs.Plural(size-int64(len(tail)), "byte"))))
	}
	parts = append(parts, bytes.NewReader(tail))
	if !bytes.HasSuffix(tail, []byte("\n")) {
		parts = append(parts, strings.NewReader("\n"))
	}
	return parts
}
