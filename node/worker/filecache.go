package worker

import (
	"bufio"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
	"workmanager/node/internal/exec/slotdir"
	"workmanager/web/client"
)

// maxCacheBytes bounds the size of a worker's fileCache.
const maxCacheBytes = 4 << 30

// fileCache downloads each file attached to jobs once. Programs get copies (see slotDir), and so
// cannot affect the cache. It is safe for concurrent use.
type fileCache struct {
	dir string
	max int64 // limit on the total bytes; a single larger file is kept if the disk has space

	mu    sync.Mutex // guards the rest
	files map[jobs.Value]*cachedFile
	bytes int64
}

type cachedFile struct {
	name string
	size int64

	// Guarded by fileCache.mu.
	users int
	used  time.Time

	mu        sync.Mutex // guards isFetched, and is held during the download
	isFetched bool
}

// fileReader writes a file of a job to w, as client.Leased.ReadFile does.
type fileReader func(ctx context.Context, f client.TaskFile, w io.Writer) error

// copyFiles copies the files of a job into dir.
func (f *fileCache) copyFiles(ctx context.Context, files []client.TaskFile, read fileReader, dir string) error {
	if len(files) == 0 {
		return nil
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("open the job's directory: %w", err)
	}
	defer root.Close()

	for _, file := range files {
		err := jobs.CheckPath("job", file.Path)
		if err == nil {
			err = root.MkdirAll(path.Dir(file.Path), 0o700)
		}
		if err == nil {
			err = f.copy(ctx, file, read, root)
		}

		if isStorageError(err) { // the cache fills the disk, or its files were deleted
			f.evictUnused()
			_ = root.Remove(file.Path) // the file may not exist
			err = downloadTo(ctx, file, read, root)
		}
		if isNoSpace(err) {
			return fmt.Errorf("the worker's temporary directory has no room for %s, of %d MiB: %w", file.Path, (file.Size+1<<20-1)>>20, err)
		}
		if err != nil {
			return fmt.Errorf("get file %s of the job: %w", file.Path, err)
		}
	}

	return nil
}

func (f *fileCache) copy(ctx context.Context, file client.TaskFile, read fileReader, to *os.Root) error {
	entry := f.acquire(file)
	defer f.release(file.Sum, entry)
	if err := entry.fetch(ctx, file, read); err != nil {
		return err
	}

	in, err := os.Open(entry.name)
	if err != nil {
		return err
	}
	defer in.Close()

	out, err := createJobFile(file, to)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// isIntact reports whether a slot's copy of a file can be given to another job.
func (f *fileCache) isIntact(file client.TaskFile, dir *slotdir.Dir) bool {
	if dir.IsSandboxed { // no program can write to the copy
		return true
	}
	entry := f.acquire(file)
	defer f.release(file.Sum, entry)
	return dir.IsIntact(file.Path, entry.name)
}

// downloadTo writes a file into the job's directory, bypassing the cache.
func downloadTo(ctx context.Context, file client.TaskFile, read fileReader, to *os.Root) error {
	out, err := createJobFile(file, to)
	if err != nil {
		return err
	}
	return download(ctx, file, read, out)
}

func createJobFile(file client.TaskFile, in *os.Root) (*os.File, error) {
	mode := os.FileMode(0o600)
	if file.Executable {
		mode = 0o700
	}
	return in.OpenFile(file.Path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
}

// evictUnused removes all files not being copied for a job.
func (f *fileCache) evictUnused() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for sum, entry := range f.files {
		if entry.users == 0 {
			f.remove(sum, entry)
		}
	}
}

// acquire returns the cache entry of a file, and protects it from eviction until release.
func (f *fileCache) acquire(file client.TaskFile) *cachedFile {
	f.mu.Lock()
	defer f.mu.Unlock()
	entry := f.files[file.Sum]
	if entry == nil {
		entry = &cachedFile{name: filepath.Join(f.dir, file.Sum.String()), size: file.Size}
		f.files[file.Sum] = entry
		f.bytes += entry.size
	}
	entry.users++
	return entry
}

// release undoes acquire. It then evicts the least recently used files while the cache is too large, or takes more than
// half of the available space (free space plus the cache).
func (f *fileCache) release(sum jobs.Value, entry *cachedFile) {
	volume, err := disk.Stat(f.dir)

	f.mu.Lock()
	defer f.mu.Unlock()
	spaceLimit := f.bytes
	if err == nil && volume.Total > 0 {
		spaceLimit = (volume.Free + f.bytes) / 2
	}

	entry.users--
	entry.used = time.Now()
	if entry.users == 0 && !entry.isFetched { // with no users, no download is running, so isFetched needs no lock
		f.remove(sum, entry)
	}

	isOverMax := func() bool { return f.bytes > f.max && len(f.files) > 1 }
	for isOverMax() || f.bytes > spaceLimit {
		var oldest *cachedFile
		var oldestSum jobs.Value
		for sum, k := range f.files {
			if k.users > 0 {
				continue
			}
			if oldest == nil || k.used.Before(oldest.used) {
				oldest, oldestSum = k, sum
			}
		}

		if oldest == nil {
			return
		}
		f.remove(oldestSum, oldest)
	}
}

func (f *fileCache) remove(sum jobs.Value, entry *cachedFile) {
	delete(f.files, sum)
	f.bytes -= entry.size
	_ = os.Remove(entry.name) // the directory is removed when the worker ends
}

// fetch downloads the file on first use.
func (k *cachedFile) fetch(ctx context.Context, file client.TaskFile, read fileReader) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isFetched {
		return nil
	}
	_ = os.Mkdir(filepath.Dir(k.name), 0o700) // usually exists already
	out, err := os.OpenFile(k.name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err == nil {
		err = download(ctx, file, read, out)
	}
	k.isFetched = err == nil
	return err
}

// download writes a file to out, closes out, and checks the hash.
func download(ctx context.Context, file client.TaskFile, read fileReader, out *os.File) error {
	hash := sha512.New()
	buf := bufio.NewWriterSize(out, 256<<10)
	err := read(ctx, file, io.MultiWriter(buf, hash))
	if err = errors.Join(err, buf.Flush(), out.Close()); err != nil {
		return err
	}
	if jobs.Value(hash.Sum(nil)) != file.Sum {
		return errors.New("SHA-512 mismatch")
	}
	return nil
}
