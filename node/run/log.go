package run

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/display"
	"workmanager/node/run/input"
	"workmanager/node/run/output"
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

// reader returns the collected stderr. result, which may be nil, has the end of a truncated stderr.
func (l *logSpool) reader(result *agent.Result) io.Reader {
	if !l.isTruncated || result == nil {
		return l.spool.Reader()
	}
	return io.MultiReader(l.spool.Reader(), strings.NewReader("\n[stderr truncated; its end follows]\n"), bytes.NewReader(result.Stderr))
}

// logAttempt shows the user the stderr of an attempt, after the end of stdout if the attempt failed. Stdout is
// omitted if e.sink, the printer of "workmanager parallel", prints it: when the job has no --out file (j.target).
func (e *engine) logAttempt(j *job, stderr *logSpool, result *agent.Result, err error) {
	var parts []io.Reader
	if f, ok := errors.AsType[*agent.Failure](err); ok && (e.sink == nil || j.target != nil) && !errors.Is(err, command.ErrTooLarge) {
		parts = append(parts, stdoutExcerpt(j, f.Stdout, f.StdoutSize)...)
	}
	if stderr.spool.Size() > 0 {
		parts = append(parts, stderr.reader(result))
	}
	if len(parts) > 0 {
		e.Observer.Log(output.TagLines(io.MultiReader(parts...), e.tagOf(j.Record)))
	}
	if warning := result.Warning(); warning != "" {
		e.Observer.Notice(fmt.Sprintf("warning: %s: %s; --wait-children waits without a limit", j.name, warning))
	}
}

// tagOf returns the prefix of each printed line of a job.
func (p *plan) tagOf(r input.Record) string {
	if !p.Tag {
		return ""
	}
	return r.Name() + "\t"
}

// logStdout shows the user the end of a discarded output.
func (e *engine) logStdout(j *job, out io.ReaderAt, size int64) {
	tail, _ := io.ReadAll(io.NewSectionReader(out, max(0, size-jobs.MaxStderrBytes), jobs.MaxStderrBytes)) // a shorter excerpt will do
	e.Observer.Log(io.MultiReader(stdoutExcerpt(j, tail, size)...))
}

// stdoutExcerpt returns the end of a failed job's stdout for a terminal.
func stdoutExcerpt(j *job, tail []byte, size int64) []io.Reader {
	if size == 0 {
		return nil
	}
	name := display.Printable(j.name)
	if !agent.IsText(tail) {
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

// log shows the user the stderr of a worker's attempt.
func (e *engine) log(j *job, stderr []byte) {
	if len(stderr) > 0 {
		e.Observer.Log(output.TagLines(bytes.NewReader(stderr), e.tagOf(j.Record)))
	}
}
