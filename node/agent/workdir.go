package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"workmanager/jobs/durable"
)

const workDirPrefix = "workmanager-worker-"

// MakeWorkDir deletes the directories of killed workers, and creates a temporary directory for
// jobs. The directory is locked until remove is called.
func MakeWorkDir() (dir string, remove func(), err error) {
	removeUnlocked(filepath.Join(os.TempDir(), workDirPrefix+"*"))
	made, err := os.MkdirTemp("", "workmanager-new-*") // renamed after locking
	if err != nil {
		return "", nil, fmt.Errorf("create a directory for jobs: %w", err)
	}
	lock, err := lockDir(made)
	dir = filepath.Join(filepath.Dir(made), workDirPrefix+filepath.Base(made)[len("workmanager-new-"):])
	if err == nil {
		err = os.Rename(made, dir)
	}
	if err != nil {
		return "", nil, errors.Join(fmt.Errorf("create a directory for jobs: %w", err), os.RemoveAll(made))
	}
	return dir, func() {
		_ = os.RemoveAll(dir) // the next worker deletes any rest
		_ = lock.Close()
	}, nil
}

// removeUnlocked deletes the matching unlocked directories, except other users'.
func removeUnlocked(pattern string) {
	found, _ := filepath.Glob(pattern) // the pattern is right
	for _, dir := range found {
		if lock, err := lockDir(dir); err == nil {
			_ = os.RemoveAll(dir) // the next worker tries again
			_ = lock.Close()
		}
	}
}

// lockDir locks a directory until the file is closed, or the process has ended.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	if err := durable.TryLock(f, durable.Exclusive); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
