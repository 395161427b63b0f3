package parallel

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"regexp"
	"strconv"
	"sync"

	"workmanager/node/runner/input"
)

// recordFormat describes where the records of a stream end, for --pipe and --pipepart.
type recordFormat struct {
	end, start string // texts that end and start a record; a boundary lies where start follows end
	header     string // the value of --header; see readHeader
	skipLines  int    // lines to skip before the header
	isCSV      bool   // no boundary lies between double quotes
}

func (o *Options) recordFormat() recordFormat {
	f := recordFormat{end: "\n", header: o.header, skipLines: o.skipLines, isCSV: o.csv}
	if o.recStart != nil {
		f.end, f.start = "", *o.recStart
	}
	if o.recEnd != nil {
		f.end = *o.recEnd
	}
	return f
}

// next returns the offset of the first boundary after the start of data, or -1.
func (f recordFormat) next(data []byte) (end int) {
	for quotes := 0; end == 0 || quotes%2 == 1; {
		size := f.nextSeparator(data[end:])
		if size < 0 {
			return -1
		}
		quotes += f.countQuotes(data[end : end+size])
		end += size
	}
	return end
}

// nextSeparator is like next, but ignores quotes.
func (f recordFormat) nextSeparator(data []byte) int {
	from := 0
	if f.end == "" {
		from = min(1, len(data))
	}
	if i := bytes.Index(data[from:], []byte(f.end+f.start)); i >= 0 && len(data) > 0 {
		return from + i + len(f.end)
	}
	return -1
}

// last returns the offset of the last boundary in data, or a number below 1 if there is none.
func (f recordFormat) last(data []byte) int {
	separator := []byte(f.end + f.start)
	quotes := f.countQuotes(data)
	for {
		i := bytes.LastIndex(data, separator)
		if i < 0 {
			return -1
		}
		quotes -= f.countQuotes(data[i:])
		if quotes%2 == 0 {
			return i + len(f.end)
		}
		data = data[:i]
	}
}

func (f recordFormat) countQuotes(data []byte) int {
	if !f.isCSV {
		return 0
	}
	return bytes.Count(data, []byte{'"'})
}

// removeSeparators returns a block without the separators of its records.
func (f recordFormat) removeSeparators(block []byte) []byte {
	block = bytes.ReplaceAll(block, []byte(f.end+f.start), nil)
	block = bytes.TrimPrefix(block, []byte(f.start))
	return bytes.TrimSuffix(block, []byte(f.end))
}

// skip returns the end of the first n records of data, or -1 if there are fewer.
func (f recordFormat) skip(data []byte, n int) (end int) {
	for range n {
		size := f.next(data[end:])
		if size < 0 {
			return -1
		}
		end += size
	}
	return end
}

// skipFirstLines consumes the lines of --skip-first-line, and returns their size.
func (f recordFormat) skipFirstLines(in *bufio.Reader) (size int64, _ error) {
	for lines := f.skipLines; lines > 0; {
		part, err := in.ReadSlice('\n')
		size += int64(len(part))
		switch err {
		case nil, io.EOF:
			lines--
		case bufio.ErrBufferFull:
		default:
			return 0, err
		}
	}
	return size, nil
}

// readHeader consumes the header to repeat in each block: a number of lines, or the match of a
// regular expression in the first 64 KiB.
func (f recordFormat) readHeader(in *bufio.Reader) (header []byte, _ error) {
	lines, err := strconv.Atoi(f.header)
	if f.header == ":" {
		lines = 1
	} else if err != nil && f.header != "" {
		re, err := regexp.Compile("^(?:" + f.header + ")")
		if err != nil {
			return nil, fmt.Errorf("invalid --header: %w", err)
		}

		head, _ := in.Peek(in.Size()) // a read error recurs at the next read
		header = bytes.Clone(re.Find(head))
		_, err = in.Discard(len(header))
		return header, err
	}

	for range lines {
		line, err := in.ReadBytes('\n')
		header = append(header, line...)
		if err == io.EOF {
			break
		} else if err != nil {
			return nil, err
		}
	}
	return header, nil
}

// memoryBlock is a part of a stream.
type memoryBlock struct {
	header, data []byte
	budget       *blockBudget
}

func (b *memoryBlock) Size() int64 { return int64(len(b.header) + len(b.data)) }

func (b *memoryBlock) WriteTo(w io.Writer) (int64, error) {
	return io.Copy(w, io.MultiReader(bytes.NewReader(b.header), bytes.NewReader(b.data)))
}

// release returns the memory of a block whose job has ended.
func (b *memoryBlock) release() {
	b.budget.put(b.data)
	b.data = nil
}

// maxWaitingBlockBytes bounds the total size of the blocks in memory, including those of running jobs. One block for each
// slot, and one more that waits for a slot, are allowed whatever their size.
const maxWaitingBlockBytes = 16 << 20

// blockBudget bounds the blocks in memory, and recycles their buffers.
type blockBudget struct {
	slots int
	freed chan struct{} // signals that the budget may allow another block

	mu          sync.Mutex // guards the rest
	blocks      int
	bytes       int
	freeBuffers [][]byte
}

// get returns an empty buffer with room for size bytes, once the budget allows another block.
func (b *blockBudget) get(ctx context.Context, size int) ([]byte, error) {
	for {
		b.mu.Lock()
		if b.blocks <= b.slots || b.bytes+size <= maxWaitingBlockBytes {
			var buf []byte
			for len(b.freeBuffers) > 0 && cap(buf) < size {
				buf, b.freeBuffers = b.freeBuffers[len(b.freeBuffers)-1], b.freeBuffers[:len(b.freeBuffers)-1]
			}
			if cap(buf) < size {
				buf = make([]byte, 0, size+size/8) // spare room lets a slightly larger block reuse the buffer
			}
			b.blocks, b.bytes = b.blocks+1, b.bytes+cap(buf)
			b.mu.Unlock()
			return buf[:0], nil
		}
		b.mu.Unlock()

		select {
		case <-b.freed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (b *blockBudget) put(buf []byte) {
	if buf == nil {
		return
	}
	b.mu.Lock()
	b.blocks--
	b.bytes -= cap(buf)
	b.freeBuffers = append(b.freeBuffers, buf)
	b.mu.Unlock()
	select {
	case b.freed <- struct{}{}:
	default:
	}
}

// splitter cuts a stream into blocks at the boundaries of records.
type splitter struct {
	recordFormat
	in      io.Reader
	size    int // size of a block; grows if a record is larger
	records int // records per block, or 0 for as many as fit
	lines   int // the number of records in a block is a multiple of this

	buf, data []byte // data is the part of buf that is read and not yet cut
	isAtEOF   bool
}

// cut returns the next block, which is valid until the next call, or nil at the end.
func (s *splitter) cut() ([]byte, error) {
	for {
		end := s.findEnd()
		if end < 1 && s.isAtEOF {
			end = len(s.data)
		}
		if end > 0 {
			block := s.data[:end]
			s.data = s.data[end:]
			return block, nil
		}
		if s.isAtEOF {
			return nil, nil
		}

		if len(s.data) >= s.size {
			s.size = (s.size*13+9)/10 + 1
		}
		if err := s.fill(); err != nil {
			return nil, err
		}
	}
}

// findEnd returns the end of the first block in s.data, or a number below 1 if s.data has no complete block.
func (s *splitter) findEnd() int {
	switch {
	case s.records > 0:
		return s.skip(s.data, s.records*s.lines)
	case len(s.data) < s.size && s.lines == 1, len(s.data) < s.size && !s.isAtEOF:
		// The block is not full. At the end of the stream, cut then returns all the rest. With -L, that rest is instead
		// cut below, so that an incomplete last group of lines gets its own job.
		return -1
	case s.lines == 1:
		return s.last(s.data)
	}
	end := 0
	for size := 0; size >= 0; size = s.skip(s.data[end:], s.lines) {
		end += size
	}
	return end
}

// fill reads until s.data has s.size bytes or the stream ends. The buffer grows with the data, so a
// large --block costs nothing for a short stream.
func (s *splitter) fill() error {
	s.buf = append(s.buf[:0], s.data...)
	for len(s.buf) < s.size && !s.isAtEOF {
		if len(s.buf) == cap(s.buf) {
			s.buf = append(make([]byte, 0, min(max(4*len(s.buf), 1<<20), s.size)), s.buf...)
		}
		n, err := s.in.Read(s.buf[len(s.buf):min(cap(s.buf), s.size)])
		s.buf = s.buf[:len(s.buf)+n]
		s.isAtEOF = err == io.EOF
		if err != nil && !s.isAtEOF {
			return err
		}
	}
	s.data = s.buf
	return nil
}

// nonBlankReader omits the lines that have only white space.
type nonBlankReader struct {
	in   *bufio.Reader
	line []byte // the unread part of the current line
	err  error
}

func (r *nonBlankReader) Read(p []byte) (int, error) {
	for len(r.line) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.line, r.err = r.in.ReadBytes('\n')
		if r.err == nil && len(bytes.Trim(r.line, " \t\r\n\f\v")) == 0 {
			r.line = nil
		}
	}
	n := copy(p, r.line)
	r.line = r.line[n:]
	return n, nil
}

// pipeSource divides the data of --pipe and --pipepart into jobs.
type pipeSource struct {
	opts   *Options
	stdin  io.Reader
	slots  int
	logged loggedJobs
}

// splitStream calls emit for each block of --pipe, until emit returns an error. data is valid only during the call.
func (src pipeSource) splitStream(ctx context.Context, emit func(header, data []byte) error) error {
	o, path := src.opts, src.opts.sources[0].path
	err := input.Read(ctx, path, src.stdin, func(in *bufio.Reader) error {
		s := splitter{recordFormat: o.recordFormat(), in: in, size: int(o.block), records: max(o.maxArgs, 0), lines: max(o.maxLines, 1)}
		if o.skipEmpty {
			s.in = &nonBlankReader{in: in}
		}

		if _, err := s.skipFirstLines(in); err != nil {
			return err
		}
		header, err := s.readHeader(in)
		if err != nil {
			return err
		}

		for {
			data, err := s.cut()
			if err != nil || data == nil {
				return err
			}
			if o.removesSeparators {
				data = s.removeSeparators(data)
			}
			if err := emit(header, data); err != nil {
				return err
			}
		}
	})
	if err == nil || err == errStop {
		return nil
	}
	return fmt.Errorf("read %s: %w", input.Describe(path), err)
}

// streamBlocks yields the jobs of --pipe.
func (src pipeSource) streamBlocks(ctx context.Context) iter.Seq2[input.Record, error] {
	if src.opts.roundRobin {
		return src.roundRobinJobs(ctx)
	}

	return func(yield func(input.Record, error) bool) {
		budget := &blockBudget{slots: src.slots, freed: make(chan struct{}, 1)}
		checksums := crc32.MakeTable(crc32.Castagnoli)
		n := 0

		err := src.splitStream(ctx, func(header, data []byte) error {
			n++
			if len(header)+len(data) == 0 { // the block had only separators
				return nil
			}

			buf, err := budget.get(ctx, len(data))
			if err != nil {
				return err
			}

			// The checksum keeps --resume from skipping a block whose data has changed.
			name := fmt.Sprintf("block %d (%d bytes, CRC %08x)", n, len(data), crc32.Update(crc32.Checksum(header, checksums), checksums, data))
			if !yield(input.Record{Seq: n, Fields: []string{""}, Text: name, Stdin: &memoryBlock{header, append(buf, data...), budget}}, nil) {
				return errStop
			}
			return nil
		})
		if err != nil {
			yield(input.Record{}, err)
		}
	}
}
