package parallel

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"os"

	"workmanager/node/runner/input"
)

// filePart is a byte range of a file for --pipepart, read only when the job runs.
type filePart struct {
	header       []byte
	headerOffset int64
	path         string
	offset, size int64
}

func (p *filePart) Size() int64 { return int64(len(p.header)) + p.size }

func (p *filePart) WriteTo(w io.Writer) (int64, error) {
	f, err := os.Open(p.path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	part := io.MultiReader(bytes.NewReader(p.header), io.NewSectionReader(f, p.offset, p.size))
	n, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{part}, make([]byte, min(p.Size(), 256<<10)))
	if err == nil && n < p.Size() {
		err = fmt.Errorf("%s has become shorter", p.path)
	}
	return n, err
}

// dryRunLine returns the command of a job for --dry-run. With -vv, the command reads its part of --pipepart
// itself, so that a shell can execute the line.
func (inv *Invocation) dryRunLine(r input.Record, slot int) string {
	line := inv.line(r, slot)
	p, isPart := r.Stdin.(*filePart)
	if !isPart || !inv.opts.showsInputCommand {
		return line
	}
	section := func(offset, size int64) string {
		return fmt.Sprintf("tail -c +%d <%s | head -c %d", offset+1, inv.shell.quote(p.path), size)
	}
	source := section(p.offset, p.size)
	if len(p.header) > 0 {
		source = "(" + section(p.headerOffset, int64(len(p.header))) + "; " + source + ")"
	}
	return source + " | (" + line + ")"
}

// partSize returns the size of a part, or the negated number of parts for each slot.
func (o *Options) partSize() int64 {
	switch {
	case o.roundRobin:
		return -1
	case !o.hasBlock:
		return -10
	}
	return o.block
}

// fileParts yields the jobs of --pipepart. The stdin of each job is a part of a file, about --block bytes long.
func (src pipeSource) fileParts(context.Context) iter.Seq2[input.Record, error] {
	return func(yield func(input.Record, error) bool) {
		block, total := src.opts.partSize(), int64(0)
		for _, s := range src.opts.sources {
			info, err := os.Stat(s.path)
			isSpecial := err == nil && !info.Mode().IsRegular()
			if s.path == input.Stdin || isSpecial {
				err = fmt.Errorf("%q is not a regular file; name files with -a or ::::, or use --pipe", s.path)
			}
			if err != nil {
				yield(input.Record{}, fmt.Errorf("--pipepart: %w", err))
				return
			}
			total += info.Size()
		}
		if block < 0 { // --block -N means N parts for each slot (concurrent job)
			block = total/(-block*int64(src.slots)) + 1
		}

		seq := 0
		emit := func(r input.Record) error {
			seq++
			// The parts depend on -j, and the job log identifies them only by number.
			if logged := src.logged[seq].Sent; logged > 0 && logged != r.Stdin.Size() {
				return fmt.Errorf("part %d has %d bytes, but had %d in %s; resume with the file, -j and --block of that run", seq, r.Stdin.Size(), logged, src.opts.joblog)
			}
			if !yield(r, nil) {
				return errStop
			}
			return nil
		}

		for _, s := range src.opts.sources {
			if err := splitFile(s.path, block, src.opts.recordFormat(), emit); err == errStop {
				return
			} else if err != nil {
				yield(input.Record{}, fmt.Errorf("--pipepart: %w", err))
				return
			}
		}
	}
}

// splitFile calls emit for the parts of a file. Each ends with the record that crosses the block size.
func splitFile(path string, block int64, format recordFormat, emit func(input.Record) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return err
	}

	in := bufio.NewReaderSize(f, 64<<10)
	skipped, err := format.skipFirstLines(in)
	if err != nil {
		return err
	}

	header, err := format.readHeader(in)
	for offset := skipped + int64(len(header)); err == nil && offset < info.Size(); {
		var end int64
		if end, err = findBoundary(f, offset+block, info.Size(), format); err != nil {
			break
		}
		name := fmt.Sprintf("%s bytes %d-%d (modified %d)", path, offset, end, info.ModTime().UnixNano())
		err = emit(input.Record{Text: name, Stdin: &filePart{header, skipped, path, offset, end - offset}})
		offset = end
	}
	return err
}

// findBoundary returns the first record boundary whose separator begins at or after from, or else size.
func findBoundary(f io.ReaderAt, from, size int64, format recordFormat) (int64, error) {
	const step = 16 << 10
	separator := []byte(format.end + format.start) // the boundary lies between a record's end and the next one's start
	buf := make([]byte, step+len(separator))
	for ; from < size; from += step {
		n, err := f.ReadAt(buf, from)
		if err != nil && err != io.EOF {
			return 0, err
		}
		if i := bytes.Index(buf[:n], separator); i >= 0 {
			return min(from+int64(i+len(format.end)), size), nil
		}
	}
	return size, nil
}
