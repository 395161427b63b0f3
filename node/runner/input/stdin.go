package input

import (
	"io"
	"os"
)

// regularFile returns r if r is an open regular file, and nil otherwise.
func regularFile(r io.Reader) *os.File {
	if f, ok := r.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return f
		}
	}
	return nil
}

// openStdin returns stdin for one pass over the list. Every pass over a regular file begins at the same offset.
func (l *List) openStdin() io.Reader {
	f := regularFile(l.Stdin)
	if f == nil {
		return l.Stdin
	}
	l.startOnce.Do(func() { l.start, _ = f.Seek(0, io.SeekCurrent) }) // a regular file is seekable
	return &offsetReader{f, l.start}
}

// offsetReader reads a file independently of other passes. At EOF it seeks to the end of the file, so that
// a later command does not read the same lines.
type offsetReader struct {
	file   *os.File
	offset int64
}

func (p *offsetReader) Read(buf []byte) (int, error) {
	n, err := p.file.ReadAt(buf, p.offset)
	p.offset += int64(n)
	if err == io.EOF {
		_, _ = p.file.Seek(p.offset, io.SeekStart)
	}
	return n, err
}
