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
	"slices"
	"sync"
	"time"
	"unicode/utf8"
)

// Captured is what a program gave.
type Captured struct {
	Exit   Exit
	Output *Output // the caller closes it
	Stderr []byte  // the end of it
}

// MemoryBytes is up to how large an output stays in memory, so that the next program need
// not wait for the disk. It is also how much a program can write of a larger one before it
// has to wait for us.
const MemoryBytes = 1 << 20

// firstBytes is up to how much of an output is read as a pipe gives it at first.
const firstBytes = 64 << 10

// briefTime is for how long the pipes of a program are left unread if the one before was brief.
// One that ends meanwhile needs no goroutines, which cost a tenth of its start.
const briefTime = 10 * time.Millisecond

// Output is what a program wrote: bytes to read, in memory or in a file without a name.
type Output struct {
	*io.SectionReader
	Bytes      []byte // all of it, nil if it is in a file; not to be used after Close
	file       *os.File
	isNamed    bool  // file is a user's file, which Link must not share
	isBorrowed bool  // Close leaves file open
	lent       *lent // has Bytes, if they are many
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
	return &Output{SectionReader: io.NewSectionReader(f, 0, size), file: f, isNamed: true}
}

// buffers are for outputs of more than firstBytes: a new one each costs as much as filling it.
var buffers = sync.Pool{New: func() any { return new([MemoryBytes + 1]byte) }}

// lent is one of the buffers. A request that was given up may read on after it was given back,
// and must not get the output of another job.
type lent struct {
	mu  sync.Mutex // guards buf
	buf *[MemoryBytes + 1]byte
}

func (l *lent) ReadAt(p []byte, at int64) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.buf == nil {
		return 0, fs.ErrClosed
	}
	return bytes.NewReader(l.buf[:]).ReadAt(p, at)
}

func (l *lent) giveBack() {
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

// WriteTo writes all of it, from one file to the other by the system alone.
func (o *Output) WriteTo(w io.Writer) (int64, error) {
	if len(o.Bytes) > 0 {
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

// Close gives up the bytes.
func (o *Output) Close() error {
	o.lent.giveBack()
	if o.file == nil || o.isBorrowed {
		return nil
	}
	return o.file.Close()
}

// ErrTooLarge means that a program was ended because it wrote more than it may.
var ErrTooLarge = errors.New("the output is too large")

// Limits bound one program.
type Limits struct {
	// Timeout limits the duration, without the time in suspension; 0 is no limit.
	Timeout time.Duration
	// Output limits the size of stdout.
	Output int64
	// Stderr is how much of the end of stderr is kept.
	Stderr int
	// TempDir holds an output that is too large for memory; "" is the system's.
	TempDir string
}

// errTimeout is the cause of the context of a program that has reached Limits.Timeout.
var errTimeout = errors.New("timeout")

// Capture runs a program to its end and returns its output. When ctx is done, the program gets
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
	tail := ring{max: limits.Stderr}
	var outputErr error
	s.readStdout = func() {
		if got.Output, outputErr = keep(&s.stdout, c.Spill, limits.TempDir, limits.Output); outputErr != nil {
			stop(outputErr)
			_, _ = io.Copy(io.Discard, &s.stdout) // so that the program can end
		}
	}
	s.readStderr = func() {
		var from io.Reader = &s.stderr
		if c.CopyStderr != nil {
			from = io.TeeReader(from, c.CopyStderr)
		}
		_, _ = tail.ReadFrom(from) // a shorter tail will do
	}
	if r.isBrief.Load() {
		s.delayed = time.AfterFunc(briefTime, s.start)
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
	got.Stderr = tail.bytes()
	got.Exit.TimedOut = got.Exit.Stopped && context.Cause(ctx) == errTimeout
	got.Exit.HasSurvivor = s.stdout.isHeld || s.stderr.isHeld
	r.isBrief.Store(got.Exit.Took < briefTime && got.Output != nil && got.Output.Size() < firstBytes)
	if err = cmp.Or(err, outputErr); err != nil && got.Output != nil {
		_ = got.Output.Close() // the error that matters is err
		got.Output = nil
	}
	return got, err
}

// keep reads an output to its end, or until it has more than max bytes.
func keep(from *pipe, spill func() (*os.File, error), dir string, max int64) (*Output, error) {
	head := make([]byte, 0, 512)
	var large *lent
	defer func() { large.giveBack() }()
	for len(head) <= MemoryBytes {
		n, err := from.Read(head[len(head):min(cap(head), MemoryBytes+1)]) // it may have more room than was asked for
		head = head[:len(head)+n]
		if int64(len(head)) > max {
			return nil, ErrTooLarge
		}
		if err == io.EOF && large != nil {
			out := &Output{SectionReader: io.NewSectionReader(large, 0, int64(len(head))), Bytes: head, lent: large}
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
		case len(head) >= firstBytes: // there is more to come than most programs write
			widen(from.read)
			large = &lent{buf: buffers.Get().(*[MemoryBytes + 1]byte)}
			head = append(large.buf[:0], head...)
		default:
			head = append(make([]byte, 0, min(16*len(head), firstBytes)), head...)
		}
	}
	isBorrowed := spill != nil
	if !isBorrowed {
		spill = func() (*os.File, error) { return unnamed(dir) }
	}
	file, err := spill()
	if err != nil {
		return nil, fmt.Errorf("keep the output of a program: %w", err)
	}
	_, err = file.Write(head)
	size := int64(len(head))
	for buf, ended := head[:MemoryBytes], false; err == nil && !ended && size <= max; {
		n, rerr := io.ReadFull(from, buf)
		if ended = rerr == io.EOF || rerr == io.ErrUnexpectedEOF; !ended {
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
		if !isBorrowed {
			_ = file.Close() // the error that matters is err
		}
		if e, ok := errors.AsType[*fs.PathError](err); ok { // the file has no name any more
			err = fmt.Errorf("keep the output of a program in %s: %w", filepath.Dir(e.Path), e.Err)
		}
		return nil, err
	}
	return &Output{SectionReader: io.NewSectionReader(file, 0, size), file: file, isNamed: isBorrowed, isBorrowed: isBorrowed}, nil
}

// unnamedByHand is for file systems, and systems, that cannot make a file without a name.
func unnamedByHand(dir string) (*os.File, error) {
	file, err := os.CreateTemp(dir, "workmanager-output-*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		_ = file.Close() // the error that matters is err
		return nil, err
	}
	return file, nil
}

// ring keeps the end of what is written to it.
type ring struct {
	max int
	b   []byte
}

// ReadFrom reads to the end of from: most programs say nothing, which needs no buffer of
// io.Copy.
func (r *ring) ReadFrom(from io.Reader) (n int64, err error) {
	for {
		if len(r.b) == cap(r.b) {
			r.b = slices.Grow(r.b, max(512, len(r.b)))
		}
		m, err := from.Read(r.b[len(r.b):min(cap(r.b), 2*r.max+1)])
		n += int64(m)
		if r.b = r.b[:len(r.b)+m]; len(r.b) > 2*r.max {
			r.b = append(r.b[:0], r.b[len(r.b)-r.max:]...)
		}
		if err == io.EOF {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

func (r *ring) bytes() []byte { return r.b[max(0, len(r.b)-r.max):] }

// LastLine returns the last line of what a program said, for a reason of its failure.
func LastLine(stderr []byte) string {
	const most = 300
	for end := len(stderr); end > 0; {
		begin := end
		for begin > 0 && stderr[begin-1] != '\n' && stderr[begin-1] != '\r' {
			begin--
		}
		line := stderr[begin:end]
		for len(line) > 0 && (line[0] == ' ' || line[0] == '\t') {
			line = line[1:]
		}
		if len(line) > 0 {
			if len(line) > most {
				for line = line[:most]; len(line) > 0 && !utf8.Valid(line); {
					line = line[:len(line)-1]
				}
			}
			return string(line)
		}
		end = begin - 1
	}
	return ""
}
