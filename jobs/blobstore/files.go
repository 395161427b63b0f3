package blobstore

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
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/durable"
)

// SmallBytes is the size of the largest blob that is always stored in the database instead of a file.
const SmallBytes = 4 << 10

// tmpName is the subdirectory for partial uploads.
const tmpName = "tmp"

type Options struct {
	// Named reports whether a committed database row references the blob. Named is called before a file is
	// deleted, and must not wait for a Hold of the same blob. A hold protects a file from deletion.
	Named func(sum jobs.Value) (bool, error)
	// MaxBytes and the result of WALBytes are passed on in space.Files. WALBytes may be nil.
	MaxBytes int64
	WALBytes func() int64
	Log      *slog.Logger // nil: discard
	// StatDisk measures a file system; nil is disk.Stat.
	StatDisk func(dir string) (disk.Space, error)
}

// Files is a directory of blobs (job inputs and outputs, named by SHA-512), safe for concurrent use.
type Files struct {
	dir    string
	opt    Options
	shards [256]shard // subdirectories, by the first byte of the hash

	createMu  sync.Mutex // guards isCreated; held while the directories are created
	isCreated bool       // dir and its tmp subdirectory exist durably

	mu sync.Mutex // guards the rest; never held across I/O
	// sizes is the index of the files: the size of each blob, by shard and hash.
	sizes    [256]map[jobs.Value]int64
	bytes    int64                // the sum of all values in f.sizes, plus inline
	reserved int64                // bytes of partial uploads, plus buffered
	inline   int64                // bytes of the medium blobs in the database
	buffered int64                // bytes of those that wait in memory for their commit
	checked  map[jobs.Value]check // recent successful checks of large files
	states   map[jobs.Value]*blobState
	failure  writeFailure
}

// Open opens the blob directory dir and removes the partial uploads of an earlier process. The
// directory is created when the first blob is stored.
func Open(dir string, opt Options) (*Files, error) {
	if opt.Log == nil {
		opt.Log = slog.New(slog.DiscardHandler)
	}
	if opt.StatDisk == nil {
		opt.StatDisk = disk.Stat
	}

	f := &Files{dir: dir, opt: opt, states: map[jobs.Value]*blobState{}}
	for i := range f.shards {
		f.shards[i].path = filepath.Join(dir, fmt.Sprintf("%02x", i))
		f.sizes[i] = map[jobs.Value]int64{}
	}

	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return f, nil // most nodes store no blob files
	}
	if err := f.prepare(); err != nil {
		return nil, fmt.Errorf("open blob directory: %w", err)
	}

	for i := range f.shards {
		if err := f.loadShard(i); err != nil {
			return nil, fmt.Errorf("read blob directory: %w", err)
		}
	}

	return f, nil
}

// prepare creates the blob directory and an empty tmp subdirectory. Later calls do nothing
// unless tmp was deleted.
func (f *Files) prepare() error {
	f.createMu.Lock()
	defer f.createMu.Unlock()
	tmp := filepath.Join(f.dir, tmpName)
	if f.isCreated && !isDeleted(tmp) {
		return nil
	}

	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.MkdirAll(tmp, 0o700); err != nil {
		return err
	}

	if err := durable.SyncDir(f.dir); err != nil {
		return err
	}
	if err := durable.SyncDir(filepath.Dir(f.dir)); err != nil {
		return err
	}

	f.isCreated = true
	return nil
}

// loadShard indexes the files of shard i. The previous process may have died between a rename and the
// directory sync, so the shard is synced before its files are used. Every start lists all files, and so takes
// longer as they grow in number.
func (f *Files) loadShard(i int) error {
	dir, err := os.Open(f.shards[i].path)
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

	f.shards[i].isCreated = true // Files.prepare has synced the parent directory, so the shard is durable
	if len(entries) == 0 {
		return nil
	}

	for _, e := range entries {
		sum, err := jobs.ParseValue(e.Name())
		if err != nil || int(sum[0]) != i || sum.String() != e.Name() || !e.Type().IsRegular() {
			f.opt.Log.Warn("ignoring a file that is not a blob", "folder", f.shards[i].path)
			continue
		}

		info, err := e.Info()
		if err != nil {
			return withoutPath(err)
		}

		f.mu.Lock()
		f.addToIndex(sum, info.Size())
		f.mu.Unlock()
	}

	return f.shards[i].sync()
}

// Open opens a blob for reading. The error is fs.ErrNotExist if there is no such file.
// Without a hold the file may be unlinked meanwhile, but stays readable.
func (f *Files) Open(sum jobs.Value) (*os.File, error) {
	file, err := os.Open(f.path(sum))
	if err != nil {
		return nil, fmt.Errorf("open blob: %w", withoutPath(err))
	}
	return file, nil
}

// All yields the hash and size of each file, ordered by hash. Concurrent changes may be missed.
func (f *Files) All() iter.Seq2[jobs.Value, int64] {
	return func(yield func(jobs.Value, int64) bool) {
		for i := range f.sizes {
			f.mu.Lock()
			part := maps.Clone(f.sizes[i])
			f.mu.Unlock()
			for _, sum := range slices.SortedFunc(maps.Keys(part), compare) {
				if !yield(sum, part[sum]) {
					return
				}
			}
		}
	}
}

// Bytes returns the size of all files, and of the medium blobs in the database.
func (f *Files) Bytes() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes
}

// Count returns the number of files.
func (f *Files) Count() (n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, shard := range &f.sizes {
		n += int64(len(shard))
	}
	return n
}

// Has reports whether the index has a file for the blob. It does no I/O.
func (f *Files) Has(sum jobs.Value) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, ok := f.sizes[sum[0]][sum]
	return ok
}

// addToIndex adds a file to the index. f.mu is held.
func (f *Files) addToIndex(sum jobs.Value, size int64) {
	f.bytes += size - f.sizes[sum[0]][sum]
	f.sizes[sum[0]][sum] = size
}

func (f *Files) removeFromIndex(sum jobs.Value) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bytes -= f.sizes[sum[0]][sum]
	delete(f.sizes[sum[0]], sum)
}

func (f *Files) path(sum jobs.Value) string {
	return filepath.Join(f.shards[sum[0]].path, sum.String())
}

func compare(a, b jobs.Value) int { return bytes.Compare(a[:], b[:]) }

// withoutPath removes file names from err, because the hashes of job data must not be logged.
func withoutPath(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("%s: %w", e.Op, e.Err)
	}
	if e, ok := errors.AsType[*os.LinkError](err); ok {
		return fmt.Errorf("%s: %w", e.Op, e.Err)
	}
	return err
}
