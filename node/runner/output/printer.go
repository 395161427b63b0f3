package output

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
)

const (
	// maxWaitingMemory bounds the outputs buffered in memory for KeepOrder.
	maxWaitingMemory = 32 << 20
	// maxLine is the length at which a stream prints an unfinished line.
	maxLine = 8 << 20
)

// Printer prints the outputs of concurrent jobs without interleaving, and is safe for concurrent use.
type Printer struct {
	Stdout, Stderr io.Writer
	// KeepOrder prints the jobs by number, from 1. An output that arrives before its turn waits in memory, or in an
	// overflow file in Dir.
	KeepOrder bool
	Dir       string
	// OnError, unless nil, is called with the first error.
	OnError func(error)

	mu           sync.Mutex // guards the rest, and is held while an output is written
	jobs         map[int]*pending
	printed      int // with KeepOrder, the number of the last complete job
	memory       int // bytes of the chunks in memory
	overflow     *os.File
	overflowSize int64 // bytes written to overflow
	unprinted    int64 // bytes of overflow not yet printed
	buf          []byte
	err          error
}

// Job is the output of a finished job.
type Job struct {
	N              int
	Tag            string    // begins each line
	Stdout, Stderr io.Reader // may be nil
	// Then, unless nil, is called when the output has been printed.
	Then func() error
}

// pending is a job whose output is incomplete, or waits for earlier jobs.
type pending struct {
	streams   []*lineWriter
	chunks    []chunk
	hasEnded  bool
	onPrinted func() error
}

// chunk is a part of an output: data, or else a section of the overflow file.
type chunk struct {
	to           io.Writer
	data         []byte
	offset, size int64
}

// Stream returns writers that print each complete line of job n immediately or, with KeepOrder, once all earlier jobs
// are printed. The call of Print for the job prints an unfinished last line. The writers never fail.
func (p *Printer) Stream(n int, tag string) (stdout, stderr io.Writer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	job := p.job(n)
	p.endStreams(n, job) // flush the streams of an earlier attempt
	job.streams = []*lineWriter{{p: p, n: n, tag: tag, to: p.Stdout}, {p: p, n: n, tag: tag, to: p.Stderr}}
	return job.streams[0], job.streams[1]
}

// Print prints the output of a job in one piece, and returns the first error of the Printer.
func (p *Printer) Print(j Job) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	job := p.job(j.N)
	p.endStreams(j.N, job)
	if j.Stdout != nil {
		p.copy(j.N, p.Stdout, TagLines(j.Stdout, j.Tag))
	}
	if j.Stderr != nil {
		p.copy(j.N, p.Stderr, TagLines(j.Stderr, j.Tag))
	}
	job.hasEnded, job.onPrinted = true, j.Then
	if !p.KeepOrder || j.N <= p.printed {
		p.flush(j.N)
		return p.err
	}
	for p.flush(p.printed + 1) {
		p.printed++
	}
	return p.err
}

// Close prints the finished jobs still waiting for a job that will never end, and returns the first
// error of the Printer.
func (p *Printer) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range slices.Sorted(maps.Keys(p.jobs)) {
		if p.jobs[n].hasEnded {
			p.flush(n)
		}
	}
	if p.overflow != nil {
		_ = p.overflow.Close() // the file is already unlinked
	}
	return p.err
}

func (p *Printer) job(n int) *pending {
	if p.jobs == nil {
		p.jobs = map[int]*pending{}
	}
	if p.jobs[n] == nil {
		p.jobs[n] = new(pending)
	}
	return p.jobs[n]
}

func (p *Printer) endStreams(n int, job *pending) {
	for _, s := range job.streams {
		if len(s.partial) > 0 {
			p.copy(n, s.to, TagLines(bytes.NewReader(s.partial), s.tag))
		}
	}
	job.streams = nil
}

func (p *Printer) buffer() []byte {
	if p.buf == nil {
		p.buf = make([]byte, 128<<10)
	}
	return p.buf
}

func (p *Printer) fail(err error) {
	if err != nil && p.err == nil {
		p.err = err
		if p.OnError != nil {
			p.OnError(err)
		}
	}
}

// copy prints a part of the output of job n, or buffers the part until the job's turn.
func (p *Printer) copy(n int, to io.Writer, r io.Reader) {
	if p.err != nil {
		return
	}
	if p.KeepOrder && n > p.printed+1 {
		if err := p.bufferOutput(p.job(n), to, r); err != nil {
			p.fail(fmt.Errorf("keep an output until its turn: %w", err))
		}
	} else if _, err := io.CopyBuffer(struct{ io.Writer }{to}, r, p.buffer()); err != nil {
		p.fail(fmt.Errorf("write the output: %w", err))
	}
}

func (p *Printer) bufferOutput(job *pending, to io.Writer, r io.Reader) error {
	data, err := io.ReadAll(io.LimitReader(r, int64(maxWaitingMemory-p.memory)))
	if len(data) > 0 {
		job.chunks = append(job.chunks, chunk{to: to, data: bytes.Clone(data)})
	}
	p.memory += len(data)
	if err != nil || p.memory < maxWaitingMemory {
		return err
	}
	if p.overflow == nil {
		if p.overflow, err = createUnnamed(p.Dir); err != nil {
			return err
		}
	}
	size, err := io.CopyBuffer(io.NewOffsetWriter(p.overflow, p.overflowSize), r, p.buffer())
	job.chunks = append(job.chunks, chunk{to: to, offset: p.overflowSize, size: size})
	p.overflowSize += size
	p.unprinted += size
	return err
}

// flush prints the chunks of job n, and reports whether the job has ended.
func (p *Printer) flush(n int) bool {
	job := p.jobs[n]
	if job == nil {
		return false
	}
	for _, c := range job.chunks {
		var r io.Reader = bytes.NewReader(c.data)
		if c.data == nil {
			r = io.NewSectionReader(p.overflow, c.offset, c.size)
		}
		p.copy(0, c.to, r)
		p.memory -= len(c.data)
		p.unprinted -= c.size
	}
	job.chunks = nil
	if p.unprinted == 0 && p.overflowSize > 0 {
		p.overflowSize = 0
		_ = p.overflow.Truncate(0) // an error is harmless, because this only frees space
	}
	if !job.hasEnded {
		return false
	}
	delete(p.jobs, n)
	if job.onPrinted != nil && p.err == nil {
		p.fail(job.onPrinted())
	}
	return true
}

// lineWriter is one stream of a running job.
type lineWriter struct {
	p       *Printer
	n       int
	tag     string
	to      io.Writer
	partial []byte // the unfinished line
}

func (w *lineWriter) Write(b []byte) (int, error) {
	end := bytes.LastIndexAny(b, "\n\r") + 1
	if end == 0 && len(w.partial)+len(b) > maxLine {
		end = len(b)
	}
	if end > 0 {
		w.partial = append(w.partial, b[:end]...)
		w.p.mu.Lock()
		w.p.copy(w.n, w.to, TagLines(bytes.NewReader(w.partial), w.tag))
		w.p.mu.Unlock()
		w.partial = w.partial[:0]
	}
	w.partial = append(w.partial, b[end:]...)
	return len(b), nil
}
