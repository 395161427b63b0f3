package content

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"workmanager/jobs"
)

// SmallBytes is the size up to which a content is no file.
const SmallBytes = 4 << 10

// tmpName is the folder of the partial files.
const tmpName = "tmp"

// Options configure Files.
type Options struct {
	// Named reports whether a committed row names the content. It is asked
	// before a file is unlinked, and must not wait for a Hold of that content.
	Named func(sum jobs.Value) (bool, error)
	// MaxBytes bounds all files together. 0 is half of what the disk has for
	// them: its free space and the files kept.
	MaxBytes int64
	Log      *slog.Logger // nil: discard
}

// Files is a folder of contents. It is safe for concurrent use.
type Files struct {
	dir     string
	opt     Options
	folders [256]folder // by the first byte of the hash

	making sync.Mutex // guards made, over the I/O that makes it true
	made   bool       // dir and its folder of partial files exist, durably

	mu      sync.Mutex // guards the rest; never held over I/O
	kept    [256]map[jobs.Value]int64
	bytes   int64 // of all kept
	coming  int64 // of the partial files
	checked map[jobs.Value]check
	uses    map[jobs.Value]*use
}

// Open returns the files in dir, which is created with the first of them. It removes
// what uploads of an earlier run left behind.
func Open(dir string, opt Options) (*Files, error) {
	if opt.Log == nil {
		opt.Log = slog.New(slog.DiscardHandler)
	}
	f := &Files{dir: dir, opt: opt, uses: map[jobs.Value]*use{}}
	for i := range f.folders {
		f.folders[i].path = filepath.Join(dir, fmt.Sprintf("%02x", i))
		f.kept[i] = map[jobs.Value]int64{}
	}
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return f, nil // most nodes have none
	}
	if err := f.prepare(); err != nil {
		return nil, fmt.Errorf("open the folder of contents: %w", err)
	}
	for i := range f.folders {
		if err := f.learn(i); err != nil {
			return nil, fmt.Errorf("read the folder of contents: %w", err)
		}
	}
	return f, nil
}

// prepare makes the folders that every node with contents has, once. The first call, at
// the start, removes partial files.
func (f *Files) prepare() error {
	f.making.Lock()
	defer f.making.Unlock()
	tmp := filepath.Join(f.dir, tmpName)
	if f.made && !isDeleted(tmp) {
		return nil
	}
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.MkdirAll(tmp, 0o700); err != nil {
		return err
	}
	if err := syncFolder(f.dir); err != nil {
		return err
	}
	if err := syncFolder(filepath.Dir(f.dir)); err != nil {
		return err
	}
	f.made = true
	return nil
}

// learn notes what is in folder i. A process may have died between a rename and
// the sync that makes it durable, so the folder is synced before anybody finds
// a file in it.
func (f *Files) learn(i int) error {
	dir, err := os.Open(f.folders[i].path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	entries, err := dir.ReadDir(-1)
	if err != nil {
		return err
	}
	f.folders[i].made = true // prepare has synced its parent
	if len(entries) == 0 {
		return nil
	}
	for _, e := range entries {
		sum, err := jobs.ParseValue(e.Name())
		if err != nil || int(sum[0]) != i || sum.String() != e.Name() || !e.Type().IsRegular() {
			f.opt.Log.Warn("a file that is no content is left alone", "folder", f.folders[i].path)
			continue
		}
		info, err := e.Info()
		if err != nil {
			return bare(err)
		}
		f.mu.Lock()
		f.keep(sum, info.Size())
		f.mu.Unlock()
	}
	return f.folders[i].sync()
}

// Open opens a content to read it. The error is fs.ErrNotExist if it is not
// there. Without a hold the file may be unlinked meanwhile; the reader goes on.
func (f *Files) Open(sum jobs.Value) (*os.File, error) {
	file, err := os.Open(f.path(sum))
	if err != nil {
		return nil, fmt.Errorf("open a content: %w", bare(err))
	}
	return file, nil
}

// All returns what is there, with sizes, in the order of the hashes. Files that
// come or go meanwhile may be missing or included.
func (f *Files) All() iter.Seq2[jobs.Value, int64] {
	return func(yield func(jobs.Value, int64) bool) {
		for i := range f.kept {
			f.mu.Lock()
			part := maps.Clone(f.kept[i])
			f.mu.Unlock()
			for _, sum := range slices.SortedFunc(maps.Keys(part), compare) {
				if !yield(sum, part[sum]) {
					return
				}
			}
		}
	}
}

// Bytes returns the size of all files.
func (f *Files) Bytes() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes
}

// has reports whether the file is there.
func (f *Files) has(sum jobs.Value) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, ok := f.kept[sum[0]][sum]
	return ok
}

// keep notes that the file is there; f.mu is locked.
func (f *Files) keep(sum jobs.Value, size int64) {
	f.bytes += size - f.kept[sum[0]][sum]
	f.kept[sum[0]][sum] = size
}

// forget notes that the file is not there.
func (f *Files) forget(sum jobs.Value) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bytes -= f.kept[sum[0]][sum]
	delete(f.kept[sum[0]], sum)
}

func (f *Files) path(sum jobs.Value) string {
	return filepath.Join(f.folders[sum[0]].path, sum.String())
}

func compare(a, b jobs.Value) int { return bytes.Compare(a[:], b[:]) }

// bare returns err without the names of files: they are values of jobs, which
// stand in no log.
func bare(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("%s: %w", e.Op, e.Err)
	}
	if e, ok := errors.AsType[*os.LinkError](err); ok {
		return fmt.Errorf("%s: %w", e.Op, e.Err)
	}
	return err
}
