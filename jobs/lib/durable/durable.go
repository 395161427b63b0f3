// Package durable has the file operations that keep data intact across crashes and between
// processes: directory syncs, atomic replacement and advisory locks.
package durable

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// SyncDir makes the entries of a directory durable, and succeeds on file systems that cannot sync
// directories.
func SyncDir(dir string) error { return syncDir(os.Open(dir)) }

// SyncRoot is SyncDir for the directory of root.
func SyncRoot(root *os.Root) error { return syncDir(root.Open(".")) }

func syncDir(dir *os.File, err error) error {
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := dir.Sync(); !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOTSUP) {
		return err
	}
	return nil
}

// TrySyncDir is SyncDir for a directory that may be unreadable, such as the parent of a user's
// directory. Only I/O errors are reported.
func TrySyncDir(dir string) error {
	if err := SyncDir(dir); errors.Is(err, syscall.EIO) {
		return err
	}
	return nil
}

// Replace atomically replaces the file at the path name. It calls the function write to fill the temporary file temp,
// then syncs, closes and renames temp. After an error temp is removed and the old file is unchanged. An error from
// the write function is returned unwrapped. The rename is durable only after a SyncDir.
func Replace(name string, temp *os.File, write func(io.Writer) error) (err error) {
	defer func() {
		if err != nil {
			_ = temp.Close() // err takes precedence
			_ = os.Remove(temp.Name())
		}
	}()
	if err := write(temp); err != nil {
		return err
	}
	if err = errors.Join(temp.Sync(), temp.Close()); err == nil {
		err = os.Rename(temp.Name(), name)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// WriteFile atomically and durably replaces name with a file of mode 0600 that contains data.
func WriteFile(name string, data []byte) error {
	return writeFile(name, data, func(string, ...string) {})
}

// WriteFileForOwner is WriteFile with InheritOwner, for a file that the owner of its directory must be able to read.
func WriteFileForOwner(name string, data []byte) error { return writeFile(name, data, InheritOwner) }

func writeFile(name string, data []byte, setOwner func(parent string, files ...string)) error {
	dir := filepath.Dir(name)
	temp, err := os.CreateTemp(dir, "."+filepath.Base(name)+".*")
	if err != nil {
		return err
	}
	setOwner(dir, temp.Name())
	if err := Replace(name, temp, func(w io.Writer) error { _, err := w.Write(data); return err }); err != nil {
		return err
	}
	return SyncDir(dir)
}
