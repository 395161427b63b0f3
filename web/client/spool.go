package client

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
)

// spoolMemory is how much of a content is held in memory. A larger one is in a file.
const spoolMemory = 1 << 20

// ErrTempDir means that this machine cannot store a job's input or output in its temporary
// directory. Work and Take then hand the job back, so that it keeps its retries; wait before you
// ask for another job.
var ErrTempDir = errors.New("cannot write to the temporary directory")

// spool keeps what is written to it, to be read any number of times. It must be closed.
type spool struct {
	mem  bytes.Buffer
	file *os.File
	size int64

	sum    []byte // SHA-512, if it is an input
	stderr []byte // what the program said that wrote it
}

// Write implements io.Writer.
func (s *spool) Write(p []byte) (int, error) {
	if s.file == nil && s.mem.Len()+len(p) > spoolMemory {
		f, err := os.CreateTemp("", "workmanager-*")
		if err != nil {
			return 0, fmt.Errorf("%w: %w", ErrTempDir, err)
		}
		s.file = f
		if _, err := f.Write(s.mem.Bytes()); err != nil {
			return 0, fmt.Errorf("%w: %w", ErrTempDir, err)
		}
		s.mem = bytes.Buffer{}
	}
	if s.file == nil {
		s.size += int64(len(p))
		return s.mem.Write(p)
	}
	n, err := s.file.Write(p)
	s.size += int64(n)
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrTempDir, err)
	}
	return n, err
}

// open is a Data.
func (s *spool) open() (io.ReadCloser, int64, error) {
	if s.file == nil {
		return io.NopCloser(bytes.NewReader(s.mem.Bytes())), s.size, nil
	}
	return io.NopCloser(io.NewSectionReader(s.file, 0, s.size)), s.size, nil
}

// Close removes the file, if there is one.
func (s *spool) Close() {
	if s.file != nil {
		_ = errors.Join(s.file.Close(), os.Remove(s.file.Name())) // a temporary file that stays harms nobody
		s.file = nil
	}
}
