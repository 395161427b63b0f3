package content

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
)

// folder holds the contents whose hashes begin with one byte. It is made for
// the first of them.
type folder struct {
	path string

	mu   sync.Mutex // guards made, over the I/O that makes it true
	made bool       // it exists, durably
}

// make creates the folder unless that was done.
func (d *folder) make() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.made && !isDeleted(d.path) {
		return nil
	}
	if err := os.Mkdir(d.path, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	if err := syncFolder(filepath.Dir(d.path)); err != nil {
		return err
	}
	d.made = true
	return nil
}

// isDeleted reports whether a folder is gone: another program may delete it at any time.
func isDeleted(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}

// sync makes the names in the folder durable.
func (d *folder) sync() error { return syncFolder(d.path) }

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
