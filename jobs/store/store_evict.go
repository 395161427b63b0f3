package store

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"workmanager/jobs/lib/durable"
	"workmanager/jobs/store/internal/datadir"
)

// evictChunk is how many bytes Evict copies between two calls of its check function.
const evictChunk = 4 << 20

// Evict takes over dir from a frozen process that still has the store open. Evict replaces the
// database with a copy and deletes the lock files, so the old process's locks and writes affect only
// deleted files. Evict stops when check returns an error.
func Evict(dir string, check func() error) error {
	// Copy the WAL last. If the copy of the database contains part of a checkpoint, replaying the WAL then repairs it.
	for _, name := range []string{datadir.Database, datadir.Database + "-wal"} {
		if err := replaceWithCopy(filepath.Join(dir, name), check); err != nil {
			return err
		}
	}
	for _, name := range []string{datadir.Database + "-shm", datadir.LockFile} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return durable.TrySyncDir(dir)
}

func replaceWithCopy(path string, check func() error) error {
	from, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer from.Close()
	_ = os.Remove(path + ".copy") // left by an interrupted eviction
	to, err := os.OpenFile(path+".copy", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return durable.Replace(path, to, func(io.Writer) (err error) {
		for n := int64(evictChunk); n == evictChunk && err == nil; {
			n, err = io.Copy(to, io.LimitReader(from, evictChunk))
			err = errors.Join(err, to.Sync(), check())
		}
		return err
	})
}
