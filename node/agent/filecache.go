package agent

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
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// maxJobFiles bounds the files of jobs that a worker keeps for the next ones.
const maxJobFiles = 4 << 30

// jobFiles are files of jobs, each fetched once. Every job gets copies of its own, so that
// its program changes nothing for the next. It is safe for concurrent use.
type jobFiles struct {
	dir string
	max int64 // bytes; the latest file is kept though it is larger

	mu    sync.Mutex // guards the rest
	files map[jobs.Value]*jobFile
	bytes int64
}

type jobFile struct {
	name string
	size int64

	// Guarded by jobFiles.mu.
	users int
	used  time.Time

	mu    sync.Mutex // guards there, over the fetch
	there bool
}

// fileReader writes a file of a job to w, as client.Leased.ReadFile does.
type fileReader func(ctx context.Context, f client.TaskFile, w io.Writer) error

// place gives a job its files, below the folder in which its program starts.
func (f *jobFiles) place(ctx context.Context, files []client.TaskFile, read fileReader, dir string) error {
	if len(files) == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("open the folder of the job: %w", err)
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
		if errors.Is(err, syscall.ENOSPC) {
			return fmt.Errorf("the worker's folder for temporary files has no room for %s, of %d MiB", file.Path, (file.Size+1<<20-1)>>20)
		}
		if err != nil {
			return fmt.Errorf("get file %s of the job: %w", file.Path, err)
		}
	}
	return nil
}

// copy writes one file into the folder of the job.
func (f *jobFiles) copy(ctx context.Context, file client.TaskFile, read fileReader, to *os.Root) error {
	kept := f.begin(file)
	defer f.end(file.Sum, kept)
	if err := kept.fetch(ctx, file, read); err != nil {
		return err
	}
	in, err := os.Open(kept.name)
	if err != nil {
		return err
	}
	defer in.Close()
	mode := os.FileMode(0o600)
	if file.Executable {
		mode = 0o700
	}
	out, err := to.OpenFile(file.Path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// begin returns the kept file, which stays until end.
func (f *jobFiles) begin(file client.TaskFile) *jobFile {
	f.mu.Lock()
	defer f.mu.Unlock()
	kept := f.files[file.Sum]
	if kept == nil {
		kept = &jobFile{name: filepath.Join(f.dir, file.Sum.String()), size: file.Size}
		f.files[file.Sum] = kept
		f.bytes += kept.size
	}
	kept.users++
	return kept
}

// end deletes the files that were not used for the longest time, if there are too many.
func (f *jobFiles) end(sum jobs.Value, kept *jobFile) {
	f.mu.Lock()
	defer f.mu.Unlock()
	kept.users--
	kept.used = time.Now()
	if kept.users == 0 && !kept.there { // nobody has the mutex of the fetch any more
		f.remove(sum, kept)
	}
	for f.bytes > f.max && len(f.files) > 1 {
		var oldest *jobFile
		var of jobs.Value
		for sum, k := range f.files {
			if k.users == 0 && (oldest == nil || k.used.Before(oldest.used)) {
				oldest, of = k, sum
			}
		}
		if oldest == nil {
			return
		}
		f.remove(of, oldest)
	}
}

func (f *jobFiles) remove(sum jobs.Value, kept *jobFile) {
	delete(f.files, sum)
	f.bytes -= kept.size
	_ = os.Remove(kept.name) // the folder goes with the worker
}

// fetch reads the file from the node, unless it is there.
func (k *jobFile) fetch(ctx context.Context, file client.TaskFile, read fileReader) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.there {
		return nil
	}
	out, err := os.OpenFile(k.name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	hash := sha512.New()
	buf := bufio.NewWriterSize(out, 256<<10)
	err = read(ctx, file, io.MultiWriter(buf, hash))
	if err = errors.Join(err, buf.Flush(), out.Close()); err != nil {
		return err
	}
	if jobs.Value(hash.Sum(nil)) != file.Sum {
		return errors.New("it came with another SHA-512 than it should")
	}
	k.there = true
	return nil
}
