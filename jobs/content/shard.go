package content

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
)

// shard is the subdirectory for the blobs whose hashes share a first byte. It is created on demand.
type shard struct {
	path string

	mu        sync.Mutex // guards isCreated; held while the directory is created
	isCreated bool       // the directory exists durably
}

// create creates the directory if necessary.
func (d *shard) create() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isCreated && !isDeleted(d.path) {
		return nil
	}
	if err := os.Mkdir(d.path, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	if err := syncFolder(filepath.Dir(d.path)); err != nil {
		return err
	}
	d.isCreated = true
	return nil
}

// isDeleted reports whether a directory is missing. Another program may delete it at any time.
func isDeleted(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}

// sync makes the shard's entries durable.
func (d *shard) sync() error { return syncFolder(d.path) }

// syncFolder makes the names in a folder durable, on file systems that know how.
func syncFolder(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := dir.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOTSUP) {
		return err
	}
	return nil
}
