package command

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"
	"unicode/utf8"
)

// Captured is the result of running a program.
type Captured struct {
	Exit   Exit
	Output *Output // closed by the caller
	Stderr []byte  // the last Limits.Stderr bytes
}

// MemoryBytes is the size of the largest output kept in memory, so that the next program does not wait
// for the disk. MemoryBytes is also the buffer size of a large pipe.
const MemoryBytes = 1 << 20

// smallOutputBytes is the size beyond which an output gets a pooled buffer and a larger pipe.
const smallOutputBytes = 64 << 10

// shortProgramTime is how long Capture delays the goroutines that read the pipes, if the previous program exited
// quickly. A program that exits within this time needs no such goroutines, which add a tenth to the cost of a start.
const shortProgramTime = 10 * time.Millisecond

// Output is a program's stdout, held in memory or in a file.
type Output struct {
	*io.SectionReader
	Bytes         []byte // the whole output, or nil for an output in a file; invalid after Close
	file          *os.File
	isUserFile    bool          // file is a user's file, which Link must not share
	isCallerOwned bool          // Close leaves file open
	pooled        *pooledBuffer // backs Bytes for outputs beyond smallOutputBytes
}

// BytesOutput returns an Output that reads b.
func BytesOutput(b []byte) *Output {
	if b == nil {
		b = []byte{} // nil would mean that the output is in a file
	}
	return &Output{SectionReader: io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), Bytes: b}
}

// FileOutput returns an Output that reads the first size bytes of f. Close closes f.
func FileOutput(f *os.File, size int64) *Output {
	return &Output{SectionReader: io.NewSectionReader(f, 0, size), file: f, isUserFile: true}
}

// buffers pools the buffers for outputs beyond smallOutputBytes. Allocating such a buffer takes as long as
// filling it.
var buffers = sync.Pool{New: func() any { return new([MemoryBytes + 1]byte) }}

// pooledBuffer guards a buffer from the pool. A cancelled HTTP request may keep reading after
// the buffer was released, and must not see another job's output.
type pooledBuffer struct {
	mu  sync.Mutex // guards buf
	buf *[MemoryBytes + 1]byte
}

func (l *pooledBuffer) ReadAt(p []byte, at int64) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.buf == nil {
		return 0, fs.ErrClosed
	}
	return bytes.NewReader(l.buf[:]).ReadAt(p, at)
}

func (l *pooledBuffer) release() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.buf != nil {
		buffers.Put(l.buf)
		l.buf = nil
	}
}

// WriteTo writes the whole output to w. A copy between two files stays in the kernel.
func (o *Output) WriteTo(w io.Writer) (int64, error) {
	if o.Bytes != nil && len(o.Bytes) == 0 {
		return 0, nil
	}
	if o.Bytes != nil {
		n, err := w.Write(o.Bytes)
		return int64(n), err
	}
	to, ok := w.(*os.File)
	if o.file == nil || !ok {
		return io.Copy(w, o.SectionReader)
	}
	if _, err := o.file.Seek(0, io.SeekStart); err != nil {
		return 0, err
	}
	return to.ReadFrom(o.file)
}

// Close releases the buffer or the file.
func (o *Output) Close() error {
	o.pooled.release()
	if o.file == nil || o.isCallerOwned {
		return nil
	}
	return o.file.Close()
}

// ErrTooLarge means that a program was stopped because its stdout exceeded Limits.Output.
var ErrTooLarge = errors.New("the output is too large")

// Limits bound one program.
type Limits struct {
	// Timeout limits the duration, not counting the time for which the program is suspended; 0 is no limit.
	Timeout time.Duration
	// Output limits the size of stdout.
	Output int64
	// Stderr is the number of trailing stderr bytes to keep.
	Stderr int
	// TempDir holds outputs that are too large for memory; "" means os.TempDir.
	TempDir string
}

var errTimeout = errors.New("timeout")

// isLimitExceeded reports whether Capture has ended ctx because of its Limits.
func isLimitExceeded(ctx context.Context) bool {
	return context.Cause(ctx) == errTimeout || context.Cause(ctx) == ErrTooLarge
}

// Capture runs a program to completion and returns the output. When ctx is done, the program gets
// SIGTERM, and SIGKILL after Command.Grace. A program that fails is not an error.
func (r *Runner) Capture(ctx context.Context, c Command, limits Limits) (got Captured, err error) {
	c.Grace = cmp.Or(c.Grace, DefaultGrace)
	s, err := newStreams()
	if err != nil {
		return got, fmt.Errorf("run a program: %w", err)
	}
	defer s.close()

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	var stdout, stderr *Tail
	if c.Log != nil {
		stdout, stderr = &c.Log.Stdout, &c.Log.Stderr
	} else {
		stderr = new(Tail)
	}

	var outputErr error
	s.stdout.copyTo, s.stderr.copyTo = c.CopyStdout, c.CopyStderr
	s.readStdout = func() {
		if c.IsStreamed {
			got.Output = BytesOutput(nil)
			_ = DrainOutput(&s.stdout, stdout, limits.Stderr) // a pipe has no read errors
			return
		}
		got.Output, outputErr = ReadOutput(&s.stdout, stdout, c.Spill, limits.TempDir, limits.Output)
		if outputErr != nil {
			stop(outputErr)
			_, _ = io.Copy(io.Discard, &s.stdout) // so that the program can end
		}
	}
	s.readStderr = func() {
		_ = stderr.fill(&s.stderr, limits.Stderr) // after an error the tail is merely shorter
	}

	if r.expectsLargeOutput.Load() {
		s.stdout.grow()
	}
	if r.isShortProgram.Load() {
		s.delayed = time.AfterFunc(shortProgramTime, s.start)
	} else {
		s.start()
	}

	cancelTimeout := func() {}
	startTimeout := func() {
		if limits.Timeout > 0 {
			cancelTimeout = r.clock.afterFunc(limits.Timeout, func() { stop(errTimeout) })
		}
	}

	isClosed := false
	if c.Sandbox != nil {
		startTimeout()
		got.Exit, err = runSandboxed(ctx, c, s, r.childWait(c))
	} else {
		got.Exit, isClosed, err = r.run(ctx, c, s, startTimeout)
	}
	cancelTimeout()
	s.finish(isClosed)

	got.Stderr = stderr.recent[max(0, len(stderr.recent)-limits.Stderr):]
	got.Exit.TimedOut = got.Exit.Stopped && context.Cause(ctx) == errTimeout
	switch {
	case c.Sandbox != nil:
		// No process survives its sandbox. A writer is a fork of this process that has yet to call exec.
	case c.KeepChildren:
		s.stdout.discardRest()
		s.stderr.discardRest()
	default:
		got.Exit.HasSurvivor = s.stdout.hasOpenWriter || s.stderr.hasOpenWriter
	}

	r.isShortProgram.Store(got.Exit.Took < shortProgramTime && got.Output != nil && got.Output.Size() < smallOutputBytes)
	// Large pipes count against a per-user limit, so the next program starts with one only if this program
	// was fast and had a large output.
	r.expectsLargeOutput.Store(got.Exit.Took < 10*shortProgramTime && got.Output != nil && got.Output.Size() > smallOutputBytes)

	if err = cmp.Or(err, outputErr); err != nil && got.Output != nil {
		_ = got.Output.Close() // err takes precedence
		got.Output = nil
	}
	return got, err
}

// DrainOutput reads a streamed stdout until EOF. tail, unless nil, keeps at least the last keep bytes.
func DrainOutput(from io.Reader, tail *Tail, keep int) error {
	if tail != nil {
		return tail.fill(from, keep)
	}
	_, err := io.Copy(io.Discard, from)
	return err
}

// ReadOutput reads stdout until EOF, and returns ErrTooLarge after more than max bytes. An output
// beyond MemoryBytes goes to the file that spill returns or, if spill is nil, to an unnamed file in dir.
// If tail is not nil, the bytes can be read through it as they arrive.
func ReadOutput(from io.Reader, tail *Tail, spill func() (*os.File, error), dir string, max int64) (*Output, error) {
	head := make([]byte, 0, 512)
	var large *pooledBuffer
	defer func() {
		if cap(head) > smallOutputBytes { // head is a pooled buffer, which tail must not keep referencing
			tail.release()
		}
		large.release()
	}()

	p, _ := from.(*pipe)
	usePool := func() {
		large = &pooledBuffer{buf: buffers.Get().(*[MemoryBytes + 1]byte)}
		head = append(large.buf[:0], head...)
	}
	if p != nil && p.isLarge {
		usePool()
	}

	for len(head) <= MemoryBytes {
		n, err := from.Read(head[len(head):min(cap(head), MemoryBytes+1)])
		head = head[:len(head)+n]
		tail.setView(nil, 0, head)
		if int64(len(head)) > max {
			return nil, ErrTooLarge
		}

		if err == io.EOF && large != nil && len(head) < smallOutputBytes {
			head = bytes.Clone(head) // the pool gets the buffer back at once
			tail.setView(nil, 0, head)
		} else if err == io.EOF && large != nil {
			out := &Output{SectionReader: io.NewSectionReader(large, 0, int64(len(head))), Bytes: head, pooled: large}
			large = nil
			return out, nil
		}
		if err == io.EOF {
			return BytesOutput(head), nil
		}
		if err != nil {
			return nil, fmt.Errorf("read the output of a program: %w", err)
		}

		switch {
		case len(head) < cap(head) || large != nil:
		case len(head) >= smallOutputBytes:
			usePool()
			if p != nil {
				p.grow()
			}
		default:
			head = append(make([]byte, 0, min(16*len(head), smallOutputBytes)), head...)
		}
	}

	isCallerOwned := spill != nil
	if !isCallerOwned {
		spill = func() (*os.File, error) { return createUnnamed(dir) }
	}
	file, err := spill()
	if err != nil {
		return nil, fmt.Errorf("save the program's output: %w", err)
	}

	_, err = file.Write(head)
	size := int64(len(head))
	for buf, ended := head[:MemoryBytes], false; err == nil && !ended && size <= max; {
		var n int
		var rerr error
		for tail.setView(file, size, nil); n < len(buf) && rerr == nil; tail.setView(file, size, buf[:n]) {
			var more int
			more, rerr = from.Read(buf[n:])
			n += more
		}

		ended = rerr == io.EOF || rerr == io.ErrUnexpectedEOF
		if !ended {
			err = rerr
		}
		if _, werr := file.Write(buf[:n]); err == nil {
			err = werr
		}
		size += int64(n)
	}
	if err == nil && size > max {
		err = ErrTooLarge
	}
	if err != nil {
		if !isCallerOwned {
			_ = file.Close() // err takes precedence
		}

		if e, ok := errors.AsType[*fs.PathError](err); ok { // the file is unlinked, so report its directory
			where := cmp.Or(dir, os.TempDir())
			if isCallerOwned {
				where = filepath.Dir(e.Path)
			}
			err = fmt.Errorf("save the program's output in %s: %w", where, e.Err)
		}
		return nil, err
	}

	return &Output{SectionReader: io.NewSectionReader(file, 0, size), file: file, isUserFile: isCallerOwned, isCallerOwned: isCallerOwned}, nil
}

// createAndUnlink is the fallback of createUnnamed where O_TMPFILE is not supported.
func createAndUnlink(dir string) (*os.File, error) {
	file, err := os.CreateTemp(dir, "workmanager-output-*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		_ = file.Close() // err takes precedence
		return nil, err
	}
	return file, nil
}

// LastLine returns up to 300 bytes of the last non-blank line of stderr, for a failure reason.
func LastLine(stderr []byte) string {
	const maxLen = 300
	for end := len(stderr); end > 0; {
		begin := end
		for begin > 0 && stderr[begin-1] != '\n' && stderr[begin-1] != '\r' {
			begin--
		}

		line := bytes.TrimLeft(stderr[begin:end], " \t")
		if len(line) > 0 {
			if len(line) > maxLen {
				for line = line[:maxLen]; len(line) > 0 && !utf8.Valid(line); {
					line = line[:len(line)-1]
				}
			}
			return string(line)
		}

		end = begin - 1
	}

	return ""
}
