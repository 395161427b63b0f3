package content

import (
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"os"

	"workmanager/jobs"
)

// Adopt takes a file of the same file system as a content, like Receive, but without a copy.
// The file is gone from its name then, also after an error. Nobody may write to it any more.
func (f *Files) Adopt(ctx context.Context, name string, max int64) (*Held, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("open a content: %w", bare(err))
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		_ = file.Close() // it was not read
		return nil, errors.New("open a content: it is no regular file")
	}
	p := &partial{files: f, file: file}
	defer p.remove()
	if info.Size() <= SmallBytes {
		return f.Receive(ctx, file, max)
	}
	if info.Size() > max {
		return nil, tooLarge(max)
	}
	if err := f.prepare(); err != nil {
		return nil, explain("make a folder for contents", err)
	}
	if err := f.reserve(info.Size()); err != nil {
		return nil, err
	}
	p.size = info.Size()
	synced := make(chan error, 1)
	go func() { synced <- file.Sync() }() // while it is read
	hash := sha512.New()
	buf := buffers.Get().(*[bufferBytes]byte)
	n, err := io.CopyBuffer(hash, struct{ io.Reader }{file}, buf[:])
	buffers.Put(buf)
	if serr := <-synced; err == nil {
		err = serr
	}
	if err != nil {
		return nil, explain("read a content", err)
	}
	if n != p.size {
		return nil, errors.New("a content has changed while it was read")
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("receive a content: %w", err)
	}
	uncache(file) // its writer has it, and reads this one only after a crash
	sum := jobs.Value(hash.Sum(nil))
	if h, ok := f.Hold(sum); ok {
		if h.Size == p.size {
			return h, nil
		}
		h.Release() // damaged: it is replaced
	}
	return p.place(sum)
}
