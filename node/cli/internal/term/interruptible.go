package term

import (
	"context"
	"io"
	"os"
	"slices"
)

// InterruptibleReader returns a reader that stops waiting for a stalled pipe when ctx ends. The standard
// streams have no deadlines, so the blocked call is abandoned, and ends with the process.
func InterruptibleReader(ctx context.Context, r io.Reader) io.Reader {
	return &interruptibleReader{ctx: ctx, r: r}
}

// InterruptibleWriter is InterruptibleReader for writes. A regular file is returned as it is.
func InterruptibleWriter(ctx context.Context, w io.Writer) io.Writer {
	if f, ok := w.(*os.File); ok {
		if fi, err := f.Stat(); err == nil && fi.Mode().IsRegular() {
			return f
		}
	}
	return interruptibleWriter{ctx, w}
}

type interruptibleReader struct {
	ctx context.Context
	r   io.Reader
	buf []byte // an abandoned call must not write to the caller's buffer
}

func (i *interruptibleReader) Read(p []byte) (int, error) {
	buf := slices.Grow(i.buf[:0], len(p))[:len(p)]
	i.buf = buf
	n, err := await(i.ctx, i.r.Read, buf)
	return copy(p, buf[:n]), err
}

type interruptibleWriter struct {
	ctx context.Context
	w   io.Writer
}

func (i interruptibleWriter) Write(p []byte) (int, error) {
	return await(i.ctx, i.w.Write, slices.Clone(p))
}

// await returns the result of transfer(p), or the error of ctx if that ends first.
func await(ctx context.Context, transfer func([]byte) (int, error), p []byte) (int, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	var n int
	done := make(chan error, 1)
	go func() {
		var err error
		n, err = transfer(p)
		done <- err
	}()
	select {
	case err := <-done:
		return n, err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
