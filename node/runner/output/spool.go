package output

import (
	"bytes"
	"errors"
	"io"
	"os"
)

// spoolMemory is the size up to which a Spool stays in memory.
const spoolMemory = 256 << 10

// Spool buffers bytes to be printed in one piece, in memory up to 256 KiB and then in an unnamed
// file in Dir. The zero value is ready, and Close releases the file.
type Spool struct {
	Dir string

	memory bytes.Buffer
	file   *os.File
	size   int64
}

func (s *Spool) Write(p []byte) (n int, err error) {
	if s.file == nil && s.memory.Len()+len(p) > spoolMemory {
		if s.file, err = createUnnamed(s.Dir); err != nil {
			return 0, err
		}
	}
	if s.file != nil {
		n, err = s.file.Write(p)
	} else {
		n, err = s.memory.Write(p)
	}
	s.size += int64(n)
	return n, err
}

func createUnnamed(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "output-*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (s *Spool) Size() int64 { return s.size }

// Reader returns a reader of all bytes written.
func (s *Spool) Reader() io.Reader {
	head := bytes.NewReader(s.memory.Bytes())
	if s.file == nil {
		return head
	}
	return io.MultiReader(head, io.NewSectionReader(s.file, 0, s.size-head.Size()))
}

func (s *Spool) Close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}
