package blobstore

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"workmanager/jobs/lib/durable"
)

// shard is the subdirectory, created on demand, for the blobs whose hashes share a first byte.
type shard struct {
	path string

	mu        sync.Mutex // guards isCreated; held while the directory is created
	isCreated bool       // the directory exists durably
}

func (d *shard) create() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isCreated && !isDeleted(d.path) {
		return nil
	}
	if err := os.Mkdir(d.path, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	if err := durable.SyncDir(filepath.Dir(d.path)); err != nil {
		return err
	}
	d.isCreated = true
	return nil
}

// isDeleted reports whether a directory is missing, as after a cleanup by another program.
func isDeleted(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}

func (d *shard) sync() error { return durable.SyncDir(d.path) }
