package handlerwire

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

const bufferSize = 64 << 10

// Reader reads frames. As with archive/tar, Next advances to a frame, and Read reads that frame's body.
type Reader struct {
	in     *bufio.Reader
	unread int64 // bytes left in the current body
}

// NewReader returns a Reader of r.
func NewReader(r io.Reader) *Reader { return &Reader{in: bufio.NewReaderSize(r, bufferSize)} }

// Next skips the rest of the current body, and returns the next frame of a known type. The error is io.EOF
// if the stream ends between two frames, and io.ErrUnexpectedEOF if it ends within one.
func (r *Reader) Next() (Frame, error) {
	for {
		if _, err := io.Copy(io.Discard, r); err != nil {
			return Frame{}, err
		}
		line, err := r.readLine()
		if err != nil {
			return Frame{}, err
		}
		f, err := parse(line)
		if err != nil {
			return Frame{}, fmt.Errorf("%w %.80q: %w", ErrMalformed, line[:len(line)-1], err)
		}
		r.unread = f.Bytes
		if f.Type.isKnown() {
			return f, nil
		}
	}
}

// Read reads the body of the current frame, and returns io.EOF at its end.
func (r *Reader) Read(p []byte) (int, error) {
	if r.unread == 0 {
		return 0, io.EOF
	}
	n, err := r.in.Read(p[:min(int64(len(p)), r.unread)])
	r.unread -= int64(n)
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// readLine returns a line with its newline. The line is valid until the next read.
func (r *Reader) readLine() ([]byte, error) {
	var line []byte
	for {
		part, err := r.in.ReadSlice('\n')
		if err == nil && line == nil {
			return part, nil
		}
		line = append(line, part...)
		switch {
		case len(line) > MaxLine:
			return nil, fmt.Errorf("%w %.80q: the line has more than %d bytes", ErrMalformed, line, MaxLine)
		case err == io.EOF && len(line) > 0:
			return nil, io.ErrUnexpectedEOF
		case err != bufio.ErrBufferFull:
			return line, err
		}
	}
}

func parse(line []byte) (Frame, error) {
	var f Frame
	if err := json.Unmarshal(line, &f); err != nil {
		// In a frame of an unknown type, the other fields may have any form.
		var head struct {
			Type  Type  `json:"type"`
			Bytes int64 `json:"bytes"`
		}
		if json.Unmarshal(line, &head) != nil || head.Type.isKnown() {
			return f, err
		}
		f = Frame{Type: head.Type, Bytes: head.Bytes}
	}
	switch {
	case f.Type == "":
		return f, errors.New(`"type" is missing`)
	case f.Bytes < 0:
		return f, errors.New(`"bytes" is negative`)
	case f.Type == Job && f.JobInfo == nil:
		return f, errors.New(`"kind" is missing`)
	}
	return f, nil
}

// Writer writes frames. It is not safe for concurrent use.
type Writer struct{ out *bufio.Writer }

// NewWriter returns a Writer to w.
func NewWriter(w io.Writer) *Writer { return &Writer{out: bufio.NewWriterSize(w, bufferSize)} }

// Write writes f, and then f.Bytes bytes of body, which may be nil if there are none. A small frame takes
// a single write. After an error the stream may end within the frame.
func (w *Writer) Write(f Frame, body io.Reader) error {
	line, err := json.Marshal(f)
	if err != nil {
		return err
	}
	line = append(line, '\n')
	if len(line) > MaxLine {
		return fmt.Errorf("the %s frame has %d bytes; the limit is %d", f.Type, len(line), MaxLine)
	}
	if _, err := w.out.Write(line); err != nil {
		return err
	}
	if f.Bytes > 0 {
		if _, err := io.CopyN(w.out, body, f.Bytes); err != nil {
			return err
		}
	}
	return w.out.Flush()
}
