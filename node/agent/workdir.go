package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

const workerFolders = "workmanager-worker-"

// workerFolder makes a folder for the files of jobs in the one for temporary files. It is
// locked while its worker lives: those that killed workers have left there are deleted. Call
// end to delete it.
func workerFolder() (dir string, end func(), err error) {
	clearFolders(filepath.Join(os.TempDir(), workerFolders+"*"))
	made, err := os.MkdirTemp("", "workmanager-new-*") // it gets its name when it is locked
	if err != nil {
		return "", nil, fmt.Errorf("make a folder for jobs: %w", err)
	}
	lock, err := lockFolder(made)
	dir = filepath.Join(filepath.Dir(made), workerFolders+filepath.Base(made)[len("workmanager-new-"):])
	if err == nil {
		err = os.Rename(made, dir)
	}
	if err != nil {
		return "", nil, errors.Join(fmt.Errorf("make a folder for jobs: %w", err), os.RemoveAll(made))
	}
	return dir, func() {
		_ = os.RemoveAll(dir) // the next worker deletes what stays
		_ = lock.Close()
	}, nil
}

// clearFolders deletes folders that nobody has locked. It leaves those of other users.
func clearFolders(pattern string) {
	found, _ := filepath.Glob(pattern) // the pattern is right
	for _, dir := range found {
		if lock, err := lockFolder(dir); err == nil {
			_ = os.RemoveAll(dir) // the next worker tries again
			_ = lock.Close()
		}
	}
}

// lockFolder locks a folder until the file is closed, or the process has ended.
func lockFolder(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
