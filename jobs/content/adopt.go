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
	"workmanager/jobs/space"
)

// hashBatch is the number of files per goroutine, which hashchain.Sums hashes at once with SIMD.
const hashBatch = 4

// Adopt stores local files as blobs (files named by SHA-512), by renaming instead of copying. Each name
// yields an error or a Held, which keeps the blob from deletion. The files must be on the file system of
// the blob directory and must not be written again. Their names are removed even after an error. max limits the
// bytes of each file. A file of at most SmallBytes is read instead of renamed: the database stores such blobs.
// The files are outputs, so they may use all of the space.
func (f *Files) Adopt(ctx context.Context, names []string, max int64) ([]*Held, []error) {
	held, errs := make([]*Held, len(names)), make([]error, len(names))
	var wg sync.WaitGroup
	slots := make(chan struct{}, 4*runtime.GOMAXPROCS(0)) // limits open files; most goroutines wait for the disk
	for from := 0; from < len(names); from += hashBatch {
		to := min(from+hashBatch, len(names))
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			f.adoptBatch(ctx, names[from:to], max, held[from:to], errs[from:to])
		})
	}
	wg.Wait()
	return held, errs
}

func (f *Files) adoptBatch(ctx context.Context, names []string, max int64, held []*Held, errs []error) {
	var large []adoptedFile
	var messages []*hashchain.Message
	for i, name := range names {
		file, size, err := openRegular(name)
		if errs[i] = err; err != nil {
			continue
		}
		p := &partialUpload{claim: claim{purpose: space.Output}, files: f, file: file}
		defer p.remove()
		if size <= SmallBytes {
			held[i], errs[i] = f.Receive(ctx, file, max)
		} else if errs[i] = p.reserveExisting(size, max); errs[i] == nil {
			m := &hashchain.Message{Data: file, Size: size}
			large, messages = append(large, adoptedFile{p, i, m}), append(messages, m)
			errs[i] = writeBehind(file) // starts writeback, so that the disk works while the file is hashed
		}
	}
	hashchain.Sums(messages)
	for _, a := range large {
		if err := cmp.Or(errs[a.index], a.hash.Err); err != nil {
			errs[a.index] = wrapDiskError("store blob", err)
			continue
		}
		held[a.index], errs[a.index] = a.finish(ctx)
	}
}

// adoptedFile is a file that Adopt is turning into a blob.
type adoptedFile struct {
	*partialUpload     // the open file and its reserved space; commit renames the file to its hash
	index          int // the file's index in Adopt's argument names
	hash           *hashchain.Message
}

func openRegular(name string) (file *os.File, size int64, err error) {
	if file, err = os.Open(name); err != nil {
		return nil, 0, fmt.Errorf("open blob: %w", withoutPath(err))
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		_ = file.Close() // read-only
		return nil, 0, errors.New("open blob: not a regular file")
	}
	return file, info.Size(), nil
}

// reserveExisting reserves space for a file that is already written.
func (p *partialUpload) reserveExisting(size, max int64) error {
	if size > max {
		return tooLargeError(max)
	}
	if err := p.files.prepare(); err != nil {
		return wrapDiskError("create blob directory", err)
	}
	return p.files.reserve(size, &p.claim)
}

func (a adoptedFile) finish(ctx context.Context) (*Held, error) {
	if info, err := a.file.Stat(); err != nil || info.Size() != a.size {
		return nil, errors.New("store blob: the file changed while it was hashed")
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("receive blob: %w", err)
	}
	if h, ok := a.holdStored(a.hash.Sum); ok {
		return h, nil
	}
	if err := a.file.Sync(); err != nil {
		return nil, wrapDiskError("store blob", err)
	}
	evictCache(a.file) // "workmanager run" keeps a copy, and reads the blob only after a crash
	return a.commit(a.hash.Sum)
}
