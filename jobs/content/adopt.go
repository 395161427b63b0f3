package content

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"

	"workmanager/jobs/hashchain"
)

// hashedTogether is how many files one goroutine hashes: as many as hashchain.Sums has lanes.
const hashedTogether = 4

// Adopt takes files of the same file system as contents, like Receive, but without a copy. It
// returns a hold or an error for each. A file is gone from its name then, also after an error.
// Nobody may write to it any more.
func (f *Files) Adopt(ctx context.Context, names []string, max int64) ([]*Held, []error) {
	held, errs := make([]*Held, len(names)), make([]error, len(names))
	var all sync.WaitGroup
	places := make(chan struct{}, 4*runtime.GOMAXPROCS(0)) // most wait for the disk; it bounds the open files
	for from := 0; from < len(names); from += hashedTogether {
		to := min(from+hashedTogether, len(names))
		places <- struct{}{}
		all.Go(func() {
			defer func() { <-places }()
			f.adoptTogether(ctx, names[from:to], max, held[from:to], errs[from:to])
		})
	}
	all.Wait()
	return held, errs
}

// adoptTogether sets the hold or the error of each name.
func (f *Files) adoptTogether(ctx context.Context, names []string, max int64, held []*Held, errs []error) {
	var large []adoption
	var messages []*hashchain.Message
	for i, name := range names {
		file, size, err := openRegular(name)
		if errs[i] = err; err != nil {
			continue
		}
		p := &partial{files: f, file: file}
		defer p.remove()
		if size <= SmallBytes {
			held[i], errs[i] = f.Receive(ctx, file, max)
		} else if errs[i] = p.admit(size, max); errs[i] == nil {
			m := &hashchain.Message{Data: file, Size: size}
			large, messages = append(large, adoption{p, i, m}), append(messages, m)
			errs[i] = writeBehind(file) // while it is read
		}
	}
	hashchain.Sums(messages)
	for _, a := range large {
		if err := cmp.Or(errs[a.index], a.hash.Err, a.file.Sync()); err != nil {
			errs[a.index] = explain("take a content", err)
			continue
		}
		held[a.index], errs[a.index] = a.finish(ctx)
	}
}

// adoption is a file on its way to being a content.
type adoption struct {
	*partial
	index int // among the names
	hash  *hashchain.Message
}

func openRegular(name string) (file *os.File, size int64, err error) {
	if file, err = os.Open(name); err != nil {
		return nil, 0, fmt.Errorf("open a content: %w", bare(err))
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		_ = file.Close() // it was not read
		return nil, 0, errors.New("open a content: it is no regular file")
	}
	return file, info.Size(), nil
}

// admit reserves the room for a file that is written already.
func (p *partial) admit(size, max int64) error {
	if size > max {
		return tooLarge(max)
	}
	if err := p.files.prepare(); err != nil {
		return explain("make a folder for contents", err)
	}
	if err := p.files.reserve(size); err != nil {
		return err
	}
	p.size = size
	return nil
}

// finish places a file that is hashed and synced.
func (a adoption) finish(ctx context.Context) (*Held, error) {
	if info, err := a.file.Stat(); err != nil || info.Size() != a.size {
		return nil, errors.New("a content has changed while it was read")
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("receive a content: %w", err)
	}
	uncache(a.file) // its writer has it, and reads this one only after a crash
	a.files.dropIfDamaged(a.hash.Sum)
	return a.place(a.hash.Sum)
}
